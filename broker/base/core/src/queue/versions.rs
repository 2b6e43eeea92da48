//! The history of one subscription: which options apply to which offsets of the log.
//!
//! Stored value: the format version, then for each version, oldest first: options (bits 0-1 QoS, 2 no local, 3 retain as
//! published, 4-5 retain handling), flags (bit 0 identifier, 1 end, 3 another version follows), identifier, start, end.
//! Up to format 3, flag bit 2 added the options and the identifier (or 0) of a version that starts at the end.

use super::subscription::Subscription;
use crate::binary::{FormatError, Reader, Writer};
use crate::lazy::Lazy;
use crate::packet::{QoS, RetainHandling, SubscriptionOptions};
use crate::partition::Offset;
use crate::state::{STATE_VERSION, flag, read_flags, read_version_1};
use bytes::Bytes;

const OPTION_NO_LOCAL: u8 = 1 << 2;
const OPTION_RETAIN_AS_PUBLISHED: u8 = 1 << 3;
const FLAG_IDENTIFIER: u8 = 1;
const FLAG_END: u8 = 1 << 1;
const FLAG_SUCCESSOR: u8 = 1 << 2;
const FLAG_MORE: u8 = 1 << 3;

/// The versions of a subscription that its queue still needs.
///
/// Invariant: each version ends at or before the start of the next one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Versions {
    earlier: Lazy<Vec<Subscription>>,
    last: Subscription,
}

impl From<Subscription> for Versions {
    fn from(last: Subscription) -> Self {
        Self { earlier: Lazy::default(), last }
    }
}

impl Versions {
    /// The newest version, even if it has ended.
    #[must_use]
    pub fn last(&self) -> &Subscription {
        &self.last
    }

    /// The version that the client knows; `None` if it has unsubscribed.
    #[must_use]
    pub fn in_force(&self) -> Option<&Subscription> {
        self.last.end.is_none().then_some(&self.last)
    }

    /// The version that applies to `offset`.
    #[inline]
    #[must_use]
    pub fn at(&self, offset: Offset) -> Option<&Subscription> {
        let candidate = if offset >= self.last.start {
            &self.last
        } else {
            self.earlier[..self.earlier.partition_point(|one| one.start <= offset)].last()?
        };
        candidate.end.is_none_or(|end| offset < end).then_some(candidate)
    }

    #[must_use]
    pub fn count(&self) -> usize {
        self.earlier.len() + 1
    }

    /// All starts and ends, in ascending order.
    pub fn offsets(&self) -> impl Iterator<Item = Offset> + '_ {
        self.earlier.iter().chain([&self.last]).flat_map(|one| [one.start].into_iter().chain(one.end))
    }

    /// The highest start or end.
    #[must_use]
    pub fn last_offset(&self) -> Offset {
        self.last.end.unwrap_or(self.last.start)
    }

    /// The end of the oldest version.
    #[must_use]
    pub fn first_end(&self) -> Option<Offset> {
        self.earlier.first().unwrap_or(&self.last).end
    }

    /// Changes all starts and ends. `translate` must keep their order.
    pub fn translate(&mut self, translate: impl Fn(Offset) -> Offset) {
        for one in self.earlier.get_mut().into_iter().flatten().chain([&mut self.last]) {
            (one.start, one.end) = (translate(one.start), one.end.map(&translate));
        }
    }

    /// Whether the version in force selects the same messages as `options`, at the same QoS.
    #[must_use]
    pub fn continues_with(&self, options: SubscriptionOptions) -> bool {
        self.in_force()
            .is_some_and(|one| (one.options.qos, one.options.no_local) == (options.qos, options.no_local))
    }

    /// Applies a SUBSCRIBE at the start of `new`. If it changes neither the messages nor their QoS, it also applies to
    /// the backlog, which then has the identifier that the client knows.
    pub fn replace(&mut self, new: Subscription) {
        if self.continues_with(new.options) {
            self.last = Subscription { start: self.last.start, ..new };
            return;
        }
        let start = new.start.max(self.last_offset());
        self.end(start);
        let previous = std::mem::replace(&mut self.last, Subscription { start, ..new });
        if previous.end != Some(previous.start) {
            self.earlier.to_mut().push(previous);
        }
    }

    /// Applies an UNSUBSCRIBE at `offset`.
    pub fn end(&mut self, offset: Offset) {
        self.last.end.get_or_insert(offset.max(self.last.start));
    }

    /// The versions that end after `floor`, if there are any.
    #[must_use]
    pub fn above(&self, floor: Offset) -> Option<Self> {
        let is_needed = |one: &Subscription| one.end.is_none_or(|end| end > floor);
        let mut rest = Self::from(is_needed(&self.last).then_some(self.last)?);
        self.earlier.iter().copied().filter(is_needed).for_each(|one| rest.earlier.to_mut().push(one));
        Some(rest)
    }

    /// Encodes the value in the newest format.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut writer = Writer::versioned(STATE_VERSION, 24);
        for (one, has_more) in self.earlier.iter().map(|one| (one, true)).chain([(&self.last, false)]) {
            writer.u8(encode_options(one.options));
            writer.u8(flag(one.identifier.is_some(), FLAG_IDENTIFIER)
                | flag(one.end.is_some(), FLAG_END)
                | flag(has_more, FLAG_MORE));
            for number in [one.identifier.map(u64::from), Some(one.start), one.end].into_iter().flatten() {
                writer.number(number);
            }
        }
        writer.finish()
    }

    /// Decodes a value of any released format.
    ///
    /// # Errors
    ///
    /// [`FormatError`]: the state is damaged or from a newer version; its partition must not be served.
    pub fn decode(bytes: Bytes) -> Result<Self, FormatError> {
        let mut reader = read_version_1(bytes, "subscription version")?;
        let (first, mut flags) = read_version(&mut reader)?;
        let mut versions = Self::from(first);
        while flags & (FLAG_MORE | FLAG_SUCCESSOR) != 0 {
            let unordered = FormatError::Unknown { field: "subscription flags", value: flags.into() };
            let Some(end) = versions.last.end else { return Err(unordered) };
            let next;
            (next, flags) = if flags & FLAG_MORE != 0 {
                read_version(&mut reader)?
            } else {
                (read_successor(&mut reader, end)?, 0)
            };
            versions.earlier.to_mut().push(std::mem::replace(&mut versions.last, next));
        }
        reader.finish()?;
        Ok(versions)
    }
}

fn read_version(reader: &mut Reader) -> Result<(Subscription, u8), FormatError> {
    let options = decode_options(reader.u8("subscription options")?)?;
    let flags =
        read_flags(reader, "subscription flags", FLAG_IDENTIFIER | FLAG_END | FLAG_SUCCESSOR | FLAG_MORE)?;
    let identifier = if flags & FLAG_IDENTIFIER != 0 { Some(reader.number_u32("identifier")?) } else { None };
    let start = reader.number("start offset")?;
    let end = if flags & FLAG_END != 0 { Some(reader.number("end offset")?) } else { None };
    Ok((Subscription { options, identifier, start, end }, flags))
}

fn read_successor(reader: &mut Reader, start: Offset) -> Result<Subscription, FormatError> {
    let options = decode_options(reader.u8("successor options")?)?;
    let identifier = Some(reader.number_u32("successor identifier")?).filter(|identifier| *identifier != 0);
    Ok(Subscription { options, identifier, start, end: None })
}

fn encode_options(options: SubscriptionOptions) -> u8 {
    options.qos as u8
        | flag(options.no_local, OPTION_NO_LOCAL)
        | flag(options.retain_as_published, OPTION_RETAIN_AS_PUBLISHED)
        | (options.retain_handling as u8) << 4
}

fn decode_options(byte: u8) -> Result<SubscriptionOptions, FormatError> {
    let unknown = FormatError::Unknown { field: "subscription options", value: byte.into() };
    let retain_handling = match byte >> 4 {
        0 => RetainHandling::Send,
        1 => RetainHandling::SendIfNew,
        2 => RetainHandling::DoNotSend,
        _ => return Err(unknown),
    };
    Ok(SubscriptionOptions {
        qos: QoS::from_number(byte & 0b11).ok_or(unknown)?,
        no_local: byte & OPTION_NO_LOCAL != 0,
        retain_as_published: byte & OPTION_RETAIN_AS_PUBLISHED != 0,
        retain_handling,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::queue::partition::fixture::subscription;
    use crate::state::hex;
    use proptest::prelude::*;

    fn at_qos(qos: QoS, start: Offset) -> Subscription {
        let plain = subscription(start, None);
        Subscription { options: SubscriptionOptions { qos, ..plain.options }, ..plain }
    }

    fn lowered() -> Versions {
        let mut versions = Versions::from(subscription(300, None));
        versions.replace(Subscription { identifier: Some(7), ..at_qos(QoS::AtMostOnce, 301) });
        versions
    }

    #[test]
    fn stored_values_keep_their_bytes() {
        let options = SubscriptionOptions {
            qos: QoS::ExactlyOnce,
            no_local: true,
            retain_as_published: true,
            retain_handling: RetainHandling::DoNotSend,
        };
        let full = Subscription { options, identifier: Some(300), start: 1, end: Some(2) };

        for (versions, bytes) in [
            (subscription(300, None).into(), "01 01 00 ac02"),
            (full.into(), "01 2e 03 ac02 01 02"),
            (lowered(), "01 01 0a ac02 ad02 00 01 07 ad02"),
        ] {
            assert_eq!(hex(&versions.encode()), bytes.replace(' ', ""));
            assert_eq!(Versions::decode(versions.encode()), Ok(versions));
        }
    }

    #[test]
    fn a_successor_of_format_3_becomes_the_second_version() {
        let stored = Bytes::from_static(&[1, 1, 6, 0xac, 2, 0xad, 2, 0, 7]);

        assert_eq!(Versions::decode(stored), Ok(lowered()));
    }

    #[test]
    fn unknown_versions_and_options_are_refused() {
        for bytes in [[2, 1, 0, 0], [1, 3, 0, 0], [1, 0x31, 0, 0], [1, 0x41, 0, 0], [1, 1, 16, 0]] {
            assert!(Versions::decode(Bytes::copy_from_slice(&bytes)).is_err(), "{bytes:?}");
        }
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..24)) {
            let mut versioned = vec![STATE_VERSION];
            versioned.extend(&bytes);
            let _ = Versions::decode(versioned.into());
            let _ = Versions::decode(bytes.into());
        }

        /// A QoS of 3 stands for UNSUBSCRIBE.
        #[test]
        fn each_offset_keeps_the_qos_that_was_in_force_at_it(
            changes in proptest::collection::vec((0_usize..3, 0_u8..4), 0..20),
            floor in 0_u64..30,
        ) {
            let mut current = Some(QoS::AtLeastOnce);
            let (mut versions, mut log) = (Versions::from(subscription(0, None)), Vec::new());
            for (records, qos) in changes {
                log.extend(std::iter::repeat_n(current, records));
                current = QoS::from_number(qos);
                match current {
                    Some(qos) => versions.replace(at_qos(qos, log.len() as u64)),
                    None => versions.end(log.len() as u64),
                }
            }
            log.push(current);

            let stored = versions.above(floor).map(|rest| Versions::decode(rest.encode()).unwrap());
            for (offset, expected) in (0..).zip(log).filter(|(offset, _)| *offset >= floor) {
                let found = stored.as_ref().and_then(|stored| stored.at(offset));
                prop_assert_eq!(found.map(|one| one.options.qos), expected, "offset {}", offset);
            }
        }
    }
}
