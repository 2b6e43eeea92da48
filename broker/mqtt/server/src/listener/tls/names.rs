//! The names in a certificate, as mosquitto makes user names of them. One that is no text counts as missing.

use openssl::asn1::Asn1Object;
use openssl::nid::Nid;
use x509_parser::asn1_rs::{Oid, Tag, ToDer};
use x509_parser::objects::{oid_registry, oid2abbrev};
use x509_parser::oid_registry::{OID_PKCS9_EMAIL_ADDRESS, OID_X509_SERIALNUMBER};
use x509_parser::x509::{AttributeTypeAndValue, RelativeDistinguishedName, X509Name};

pub(super) fn common_name(name: &X509Name<'_>) -> Option<String> {
    let attribute = name.iter_common_name().next()?;
    text(attribute).map(str::to_owned).or_else(|| decoded(attribute).filter(|text| !text.contains('\0')))
}

/// RFC 4514: the last part first. Stored sessions have this spelling as their owner, so it must not change.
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
    Some(short.map_or_else(|| kind.to_id_string(), str::to_owned) + "=" + &escaped(text(attribute)?))
}

/// The output of `openssl x509 -subject -nameopt RFC2253`, which is Mosquitto's username.
pub(super) fn openssl_subject(name: &X509Name<'_>) -> Option<String> {
    let reversed = |mut parts: Vec<String>, separator| {
        parts.reverse();
        parts.join(separator)
    };
    let part = |part: &RelativeDistinguishedName<'_>| {
        Some(reversed(part.iter().map(openssl_pair).collect::<Option<_>>()?, "+"))
    };
    Some(reversed(name.iter().map(part).collect::<Option<_>>()?, ","))
}

fn openssl_pair(attribute: &AttributeTypeAndValue<'_>) -> Option<String> {
    let short = nid(attribute.attr_type()).and_then(|nid| nid.short_name().ok());
    let mut pair = short.map_or_else(|| attribute.attr_type().to_id_string(), str::to_owned) + "=";
    if let Some(value) = short.and(decoded(attribute)) {
        for byte in escaped(&value).bytes() {
            match byte {
                b' '..=b'~' => pair.push(byte.into()),
                _ => pair += &format!("\\{byte:02X}"),
            }
        }
    } else {
        pair.push('#');
        pair.extend(attribute.attr_value().to_der_vec().ok()?.iter().map(|byte| format!("{byte:02X}")));
    }
    Some(pair)
}

/// OpenSSL's identifier of an OID that it knows.
pub(super) fn nid(oid: &Oid<'_>) -> Option<Nid> {
    Some(Asn1Object::from_str(&oid.to_id_string()).ok()?.nid()).filter(|nid| *nid != Nid::UNDEF)
}

fn escaped(value: &str) -> String {
    let mut text = String::new();
    for (place, letter) in value.char_indices() {
        let is_at_edge = place == 0 && "# ".contains(letter) || place + 1 == value.len() && letter == ' ';
        if is_at_edge || ",+\"\\<>;".contains(letter) {
            text.push('\\');
        }
        text.push(letter);
    }
    text
}

/// Decodes a value according to its ASN.1 string type.
fn decoded(attribute: &AttributeTypeAndValue<'_>) -> Option<String> {
    let width = match attribute.attr_value().tag() {
        Tag::Utf8String => return String::from_utf8(attribute.as_slice().to_vec()).ok(),
        Tag::PrintableString | Tag::Ia5String | Tag::T61String | Tag::NumericString | Tag::VisibleString => 1,
        Tag::BmpString => 2,
        Tag::UniversalString => 4,
        _ => return None,
    };
    let letter = |bytes: &[u8]| char::from_u32(bytes.iter().fold(0, |sum, byte| sum << 8 | u32::from(*byte)));
    attribute.as_slice().chunks(width).map(letter).collect()
}

fn text<'a>(attribute: &'a AttributeTypeAndValue<'_>) -> Option<&'a str> {
    str::from_utf8(attribute.as_slice()).ok().filter(|text| !text.contains('\0'))
}
