//! The names in a certificate, as mosquitto makes user names of them. One that is no text counts as missing.

use x509_parser::objects::{oid_registry, oid2abbrev};
use x509_parser::oid_registry::{OID_PKCS9_EMAIL_ADDRESS, OID_X509_SERIALNUMBER};
use x509_parser::x509::{AttributeTypeAndValue, RelativeDistinguishedName, X509Name};

pub(super) fn common_name(name: &X509Name<'_>) -> Option<String> {
    text(name.iter_common_name().next()?).map(str::to_owned)
}

/// RFC 4514: the last part first.
pub(super) fn subject(name: &X509Name<'_>) -> Option<String> {
    let part = |part: &RelativeDistinguishedName<'_>| {
        Some(part.iter().map(pair).collect::<Option<Vec<_>>>()?.join("+"))
    };
    let mut parts = name.iter().map(part).collect::<Option<Vec<_>>>()?;
    parts.reverse();
    Some(parts.join(","))
}

fn pair(attribute: &AttributeTypeAndValue<'_>) -> Option<String> {
    let kind = attribute.attr_type();
    let known = [(OID_PKCS9_EMAIL_ADDRESS, "emailAddress"), (OID_X509_SERIALNUMBER, "serialNumber")];
    let short = known.iter().find(|(oid, _)| oid == kind).map(|(_, short)| *short);
    let short = short.or_else(|| oid2abbrev(kind, oid_registry()).ok());
    let (mut pair, value) =
        (short.map_or_else(|| kind.to_id_string(), str::to_owned) + "=", text(attribute)?);
    for (place, letter) in value.char_indices() {
        let is_at_edge = place == 0 && "# ".contains(letter) || place + 1 == value.len() && letter == ' ';
        if is_at_edge || ",+\"\\<>;".contains(letter) {
            pair.push('\\');
        }
        pair.push(letter);
    }
    Some(pair)
}

fn text<'a>(attribute: &'a AttributeTypeAndValue<'_>) -> Option<&'a str> {
    str::from_utf8(attribute.as_slice()).ok().filter(|text| !text.contains('\0'))
}
