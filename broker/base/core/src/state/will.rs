//! Stored wills, which are published even if the client's broker fails. A standalone broker stores the will of a clean
//! session only if it is retained or above QoS 0.
//!
//! - Will value: version, the seconds that the session outlives its connection, the will.
//! - Will: flags (bits 0-1 QoS, 2 retain, 3 properties, 4 author, 5 author's user), topic, payload, delay, properties,
//!   and the author's address, listener and user. An address in the form `x:x:x:x:x:x:d.d.d.d` means that an ACL rule has
//!   allowed the will, although an authorization service was configured.
//! - An author that skips the ACL has no flag, because release 0.2.0 would apply the ACL and deny the will. The properties
//!   start with two Correlation Data fields instead: the author, and an empty one. That release uses only the last field.
//! - Deadline value: version, flags (bit 0: the broker caused the disconnect), milliseconds since the Unix epoch.

use super::{STATE_VERSION, flag, read_flags, read_version_1};
use crate::attach::SessionLifetime;
use crate::binary::{FormatError, Reader, Writer};
use crate::message::codec::{CORRELATION_DATA, write_properties};
use crate::packet::{PublishProperties, QoS, Will, WillAuthor};
use crate::topic::TopicName;
use bytes::Bytes;

const WILL_RETAIN: u8 = 1 << 2;
const WILL_PROPERTIES: u8 = 1 << 3;
const WILL_AUTHOR: u8 = 1 << 4;
const WILL_USER: u8 = 1 << 5;
const DUE_BROKERS_OWN: u8 = 1;

/// The will of one connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredWill {
    /// Seconds that the session outlives the connection.
    pub session_expiry_secs: u32,
    pub will: Will,
}

/// When to publish the will of a connection that has ended. A stored will without it belongs to a connection that was open
/// when its broker died.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WillDue {
    /// Milliseconds since the Unix epoch.
    pub at_ms: u64,
    /// The broker closed the connection for a reason of its own, so any later CONNECT of the client cancels the will.
    pub is_brokers_own: bool,
}

/// Whether a broker without peers stores the will. The others could reach nobody after its restart.
#[must_use]
pub fn is_stored(will: &Will, lifetime: SessionLifetime) -> bool {
    lifetime != SessionLifetime::Clean || will.retain || will.qos > QoS::AtMostOnce
}

impl StoredWill {
    /// Writes the value in the newest format.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let size = 32 + self.will.topic.as_str().len() + self.will.payload.len();
        let mut writer = Writer::versioned(STATE_VERSION, size);
        writer.number(self.session_expiry_secs.into());
        write_will(&mut writer, &self.will);
        writer.finish()
    }

    /// Reads a value of any format ever released.
    ///
    /// # Errors
    ///
    /// [`FormatError`]: the state is damaged or from a newer version; its partition must not be served.
    pub fn decode(bytes: Bytes) -> Result<Self, FormatError> {
        let mut reader = read_version_1(bytes, "will version")?;
        let session_expiry_secs = reader.number_u32("session expiry")?;
        let will = read_will(&mut reader)?;
        reader.finish()?;
        Ok(Self { session_expiry_secs, will })
    }
}

impl WillDue {
    /// Writes the value in the newest format.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut writer = Writer::versioned(STATE_VERSION, 9);
        writer.u8(flag(self.is_brokers_own, DUE_BROKERS_OWN));
        writer.number(self.at_ms);
        writer.finish()
    }

    /// Reads a value of any format ever released.
    ///
    /// # Errors
    ///
    /// [`FormatError`]: as [`StoredWill::decode`].
    pub fn decode(bytes: Bytes) -> Result<Self, FormatError> {
        let mut reader = read_version_1(bytes, "deadline version")?;
        let flags = read_flags(&mut reader, "deadline flags", DUE_BROKERS_OWN)?;
        let is_brokers_own = flags & DUE_BROKERS_OWN != 0;
        let due = Self { at_ms: reader.number("will deadline")?, is_brokers_own };
        reader.finish()?;
        Ok(due)
    }
}

/// Writes a will alone, for frames between brokers.
#[must_use]
pub fn encode(will: &Will) -> Bytes {
    let size = 32 + will.topic.as_str().len() + will.payload.len();
    let mut writer = Writer::versioned(STATE_VERSION, size);
    write_will(&mut writer, will);
    writer.finish()
}

/// Reads what [`encode`] wrote.
///
/// # Errors
///
/// [`FormatError`]: the will is damaged or from a newer version.
pub fn decode(bytes: Bytes) -> Result<Will, FormatError> {
    let mut reader = read_version_1(bytes, "will version")?;
    let will = read_will(&mut reader)?;
    reader.finish()?;
    Ok(will)
}

pub(super) fn write_will(writer: &mut Writer, will: &Will) {
    let mut author = will.author.as_deref();
    let embedded = author.take_if(|author| author.skips_acl);
    let user = author.and_then(|author| author.user.as_ref());
    writer.u8(will.qos as u8
        | flag(author.is_some(), WILL_AUTHOR)
        | flag(user.is_some(), WILL_USER)
        | flag(will.retain, WILL_RETAIN)
        | flag(will.properties.is_some() || embedded.is_some(), WILL_PROPERTIES));
    writer.text(will.topic.as_str());
    writer.bytes(&will.payload);
    writer.number(will.delay_secs.into());
    match embedded {
        Some(author) => writer.bytes(&embed_author(author, will.properties.as_deref())),
        None => write_properties(writer, will.properties.as_deref()),
    }
    if let Some(author) = author {
        write_author(writer, author);
    }
}

fn write_author(writer: &mut Writer, author: &WillAuthor) {
    for text in [&author.address, &author.listener].into_iter().chain(&author.user) {
        writer.text(text);
    }
}

fn embed_author(author: &WillAuthor, properties: Option<&PublishProperties>) -> Vec<u8> {
    let (mut value, mut fields) = (Writer::default(), Writer::default());
    value.u8(flag(author.user.is_some(), WILL_USER));
    write_author(&mut value, author);
    for data in [value.finish(), Bytes::new()] {
        fields.u8(CORRELATION_DATA);
        fields.bytes(&data);
    }
    [fields.finish(), properties.map(PublishProperties::encode).unwrap_or_default()].concat()
}

/// The encoded author and the remaining fields. A client cannot send Correlation Data twice.
fn split_author(fields: &Bytes) -> Option<(Reader, Bytes)> {
    let mut reader = Reader::new(fields.clone());
    let mut next = || {
        reader.u8("property").ok().filter(|tag| *tag == CORRELATION_DATA)?;
        reader.bytes("correlation data").ok()
    };
    let (author, _) = (next()?, next()?);
    Some((Reader::new(author), reader.into_rest()))
}

pub(super) fn read_will(reader: &mut Reader) -> Result<Will, FormatError> {
    let flags =
        read_flags(reader, "will flags", 0b11 | WILL_RETAIN | WILL_PROPERTIES | WILL_AUTHOR | WILL_USER)?;
    let qos = QoS::from_number(flags & 0b11)
        .ok_or(FormatError::Unknown { field: "will flags", value: flags.into() })?;
    let topic = TopicName::parse(reader.text("will topic")?)
        .map_err(|_| FormatError::Text { field: "will topic" })?;
    let payload = reader.bytes("will payload")?;
    let delay_secs = reader.number_u32("will delay")?;
    let mut fields = (flags & WILL_PROPERTIES != 0).then(|| reader.bytes("properties")).transpose()?;
    let mut author = (flags & WILL_AUTHOR != 0).then(|| read_author(reader, flags)).transpose()?;
    if let Some((mut embedded, rest)) = fields.as_ref().and_then(split_author) {
        let flags = read_flags(&mut embedded, "author flags", WILL_USER)?;
        author.insert(read_author(&mut embedded, flags)?).skips_acl = true;
        fields = (!rest.is_empty()).then_some(rest);
    }
    let properties = fields.map(PublishProperties::decode).transpose()?.map(Box::new);
    Ok(Will { topic, payload, qos, retain: flags & WILL_RETAIN != 0, delay_secs, properties, author })
}

fn read_author(reader: &mut Reader, flags: u8) -> Result<Box<WillAuthor>, FormatError> {
    let (address, listener) = (reader.text("will address")?, reader.text("will listener")?);
    let user = (flags & WILL_USER != 0).then(|| reader.text("will user")).transpose()?;
    Ok(Box::new(WillAuthor { user, address, listener, skips_acl: false }))
}

#[cfg(test)]
mod tests {
    use super::super::hex;
    use super::*;
    use proptest::prelude::*;

    fn will() -> Will {
        let properties = PublishProperties { content_type: Some("x".into()), ..PublishProperties::default() };
        Will {
            topic: TopicName::parse("t").unwrap(),
            payload: Bytes::from_static(b"gone"),
            qos: QoS::AtLeastOnce,
            retain: true,
            delay_secs: 3,
            author: None,
            properties: Some(Box::new(properties)),
        }
    }

    #[test]
    fn version_1_keeps_its_bytes() {
        let stored = StoredWill { session_expiry_secs: 300, will: will() };
        let due = WillDue { at_ms: 300, is_brokers_own: true };

        assert_eq!(hex(&stored.encode()), "01ac020d017404676f6e6503030301 78".replace(' ', ""));
        assert_eq!(hex(&due.encode()), "0101ac02");
        assert_eq!(StoredWill::decode(stored.encode()), Ok(stored));
        assert_eq!(WillDue::decode(due.encode()), Ok(due));
    }

    #[test]
    fn a_will_with_its_author_keeps_its_bytes() {
        for (user, bytes) in [
            (None, "011d017404676f6e6503030301780161016c"),
            (Some("u"), "013d017404676f6e6503030301780161016c0175"),
        ] {
            let author = WillAuthor {
                user: user.map(Into::into),
                address: "a".into(),
                listener: "l".into(),
                skips_acl: false,
            };
            let will = Will { author: Some(Box::new(author)), ..will() };
            assert_eq!(hex(&encode(&will)), bytes);
            assert_eq!(decode(encode(&will)), Ok(will));
        }
    }

    #[test]
    fn an_author_that_skips_the_acl_is_invisible_to_the_released_decoder() {
        let author =
            WillAuthor { user: Some("u".into()), address: "a".into(), listener: "l".into(), skips_acl: true };
        for (data, bytes) in [
            (None, "010d017404676f6e65030b0507200161016c01750500"),
            (Some(Bytes::from("c")), "010d017404676f6e65030e0507200161016c01750500050163"),
        ] {
            let of =
                |data| PublishProperties { correlation_data: Some(data), ..PublishProperties::default() };
            let properties = data.clone().map(of).map(Box::new);
            let fields = embed_author(&author, properties.as_deref());
            assert_eq!(PublishProperties::decode(fields.into()), Ok(of(data.unwrap_or_default())));

            let will = Will { author: Some(Box::new(author.clone())), properties, ..will() };
            assert_eq!(hex(&encode(&will)), bytes);
            assert_eq!(decode(encode(&will)), Ok(will));
        }
    }

    #[test]
    fn only_what_little_is_promised_of_is_not_stored() {
        let plain = Will { qos: QoS::AtMostOnce, retain: false, ..will() };
        assert!(!is_stored(&plain, SessionLifetime::Clean));
        assert!(is_stored(&plain, SessionLifetime::Persistent { expiry_secs: 1 }));
        assert!(is_stored(&Will { retain: true, ..plain.clone() }, SessionLifetime::Clean));
        assert!(is_stored(&Will { qos: QoS::AtLeastOnce, ..plain }, SessionLifetime::Clean));
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..64)) {
            let mut versioned = vec![STATE_VERSION];
            versioned.extend(&bytes);
            let _ = (StoredWill::decode(versioned.clone().into()), WillDue::decode(versioned.into()));
            let _ = (StoredWill::decode(bytes.clone().into()), WillDue::decode(bytes.into()));
        }
    }
}
