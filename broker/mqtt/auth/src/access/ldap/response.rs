//! Decodes LDAP responses (RFC 4511). The decoder of `ldap3` panics on malformed input and has no depth limit.

const INTEGER: u8 = 0x02;
const OCTET_STRING: u8 = 0x04;
const ENUMERATED: u8 = 0x0A;
pub(super) const SEQUENCE: u8 = 0x30;
const SET: u8 = 0x31;
const SEARCH_ENTRY: u8 = 0x64;
const SEARCH_REFERENCE: u8 = 0x73;
const EXTENDED_RESPONSE: u8 = 0x78;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) dn: String,
    /// The text values of all returned attributes.
    pub(super) values: Vec<String>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Response {
    Entry(Entry),
    Reference,
    /// The result code. The diagnostic message is omitted, because it can quote the client's input.
    Done(u32),
    /// The result code of a Notice of Disconnection.
    Disconnected(u32),
}

impl Response {
    /// Decodes the content of an `LDAPMessage`. Returns `None` if it is malformed or belongs to another request.
    pub(super) fn decode(message: &[u8], id: u32, result_tag: u8) -> Option<Self> {
        let mut message = Elements(message);
        let found = number(message.take(INTEGER)?.0)?;
        match *message.0.first()? {
            EXTENDED_RESPONSE if found == 0 => {
                number(message.take(EXTENDED_RESPONSE)?.take(ENUMERATED)?.0).map(Self::Disconnected)
            }
            _ if found != id => None,
            SEARCH_ENTRY => entry(message.take(SEARCH_ENTRY)?).map(Self::Entry),
            SEARCH_REFERENCE => Some(Self::Reference),
            _ => number(message.take(result_tag)?.take(ENUMERATED)?.0).map(Self::Done),
        }
    }
}

fn entry(mut fields: Elements<'_>) -> Option<Entry> {
    let dn = fields.take(OCTET_STRING)?.text()?;
    let (mut attributes, mut values) = (fields.take(SEQUENCE)?, Vec::new());
    while !attributes.0.is_empty() {
        let mut attribute = attributes.take(SEQUENCE)?;
        attribute.take(OCTET_STRING)?;
        let mut set = attribute.take(SET)?;
        while !set.0.is_empty() {
            values.extend(set.take(OCTET_STRING)?.text());
        }
    }
    Some(Entry { dn, values })
}

/// The unread content of a BER element.
struct Elements<'a>(&'a [u8]);

impl Elements<'_> {
    fn take(&mut self, tag: u8) -> Option<Self> {
        let (first, rest) = self.0.strip_prefix(&[tag])?.split_first()?;
        let (more, rest) = rest.split_at_checked(extra_length_bytes(*first))?;
        let (content, rest) = rest.split_at_checked(length(*first, more)?)?;
        self.0 = rest;
        Some(Self(content))
    }

    fn text(&self) -> Option<String> {
        str::from_utf8(self.0).ok().map(str::to_owned)
    }
}

/// The number of bytes that follow the first byte of a length.
pub(super) fn extra_length_bytes(first: u8) -> usize {
    first.saturating_sub(0x80).into()
}

pub(super) fn length(first: u8, more: &[u8]) -> Option<usize> {
    if first < 0x80 { Some(first.into()) } else { number(more)?.try_into().ok() }
}

/// An empty or overflowing number is invalid. It must not become the result code 0.
fn number(bytes: &[u8]) -> Option<u32> {
    let (first, rest) = bytes.split_first()?;
    rest.iter().try_fold(u32::from(*first), |high, byte| Some(high.checked_mul(256)? + u32::from(*byte)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_notice_of_disconnection_is_not_the_result_of_a_request() {
        let notice = b"\x02\x01\x00\x78\x07\x0a\x01\x34\x04\x00\x04\x00";
        for result_tag in [0x61, EXTENDED_RESPONSE] {
            assert_eq!(Response::decode(notice, 1, result_tag), Some(Response::Disconnected(52)));
        }
    }

    #[test]
    fn only_a_well_formed_result_of_the_same_request_counts() {
        for (message, code) in [
            (&b"\x02\x01\x01\x61\x07\x0a\x01\x00\x04\x00\x04\x00"[..], Some(0)),
            // Active Directory writes lengths with four bytes. The diagnostic message is not UTF-8.
            (b"\x02\x01\x01\x61\x84\0\0\0\x08\x0a\x01\x31\x04\x00\x04\x01\xfc", Some(49)),
            (b"\x02\x01\x02\x61\x07\x0a\x01\x00\x04\x00\x04\x00", None),
            (b"\x02\x01\x01\x65\x07\x0a\x01\x00\x04\x00\x04\x00", None),
            (b"\x02\x01\x01\x61\x06\x0a\x00\x04\x00\x04\x00", None),
            (b"\x02\x01\x01\x61\x0b\x0a\x05\x01\0\0\0\0\x04\x00\x04\x00", None),
        ] {
            assert_eq!(Response::decode(message, 1, 0x61), code.map(Response::Done), "{message:x?}");
        }
    }

    #[test]
    fn binary_values_are_skipped_and_a_truncated_entry_is_invalid() {
        let message =
            b"\x02\x01\x01\x64\x15\x04\x03o=t\x30\x0e\x30\x0c\x04\x02cn\x31\x06\x04\x01\xff\x04\x01a";
        let entry = Entry { dn: "o=t".to_owned(), values: vec!["a".to_owned()] };

        assert_eq!(Response::decode(message, 1, 0x65), Some(Response::Entry(entry)));
        assert!((0..message.len()).all(|end| Response::decode(&message[..end], 1, 0x65).is_none()));
    }
}
