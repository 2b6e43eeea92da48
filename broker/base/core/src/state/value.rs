//! The smaller values of the state: parked messages, QoS 2 in both directions, the partition's owner.

use super::key::{read_queue, write_queue};
use super::{STATE_VERSION, flag, read_flags, read_version_1};
use crate::attach::QueueId;
use crate::binary::{FormatError, Reader, Writer};
use crate::member::OwnerEpoch;
use crate::partition::{Offset, Partition};
use crate::record::Origin;
use crate::session::exactly_once::NO_RECORD;
use crate::session::in_flight::{IncomingPublish, PublishStage};
use bytes::Bytes;

/// The value of a key that needs none: only a version.
#[must_use]
pub fn mark() -> Bytes {
    Writer::versioned(STATE_VERSION, 0).finish()
}

/// Reads what [`mark`] wrote, in any released version.
///
/// # Errors
///
/// [`FormatError`]: the state is damaged or from a newer version; its partition must not be served.
pub fn read_mark(bytes: Bytes) -> Result<(), FormatError> {
    read_version_1(bytes, "mark version")?.finish()
}

/// A copy of an unacknowledged message in storage formats up to 3. Value: version, since, record bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Parked {
    /// Milliseconds since the Unix epoch.
    pub since_ms: u64,
    /// As in the log.
    pub record: Bytes,
}

/// An unfinished QoS 2 delivery. Value: version, flags (bit 0: released), queue, partition, offset.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SessionOut {
    /// The session's own queue, or that of a shared group.
    pub queue: QueueId,
    pub partition: Partition,
    pub offset: Offset,
    /// PUBREC has arrived: PUBREL is next, and never PUBLISH again.
    pub released: bool,
}

/// Stands for the partition of a record that is lost. There is none with this number.
const NO_PARTITION: Partition = Partition(u16::MAX);

/// Added to the processed offset while [`PartitionOwner::is_end_lost`]. No log gets that long, so a release that does not
/// know the mark refuses the partition as well.
const END_LOST: u64 = 1 << 62;
/// Added to the processed offset while [`PartitionOwner::is_handed_over`]. Requires storage format 4.
const HANDED_OVER: u64 = 1 << 61;

/// What the owner stores about a partition. Value: version, epoch, trim floor, processed, connection counter, session
/// counter. Version 2 adds the offset, the origin and the time of the last record. Version 3 has the boundary of the moved
/// records after the counters, and then the last record if it is known.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct PartitionOwner {
    /// Each new owner has a higher one.
    pub epoch: OwnerEpoch,
    /// A lower bound of every cursor: no queue needs records below it. Stored before the log is trimmed.
    pub trim_floor: Offset,
    /// The needed records below this offset are in the [backlog log](crate::moved). Requires storage format 4.
    pub moved_to: Offset,
    /// The highest offset that was read, plus one: every queue was offered all records below it. A new owner starts to
    /// read here. A log that ends below this offset is not the log that the state belongs to.
    pub processed: Offset,
    /// The log has lost everything from `processed` on and may have other records there. Nobody has accepted that yet.
    pub is_end_lost: bool,
    /// The owner has stopped at `processed`, so no later record was delivered.
    pub is_handed_over: bool,
    /// High-water mark of connection epoch counters.
    pub connection_counter: u32,
    /// High-water mark of session counters.
    pub session_counter: u32,
    /// The last record below `processed`. Requires storage format 3.
    pub last_record: Option<RecordIdentity>,
}

/// Distinguishes a record from one that has its offset after a truncation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecordIdentity {
    pub offset: Offset,
    /// Combines the incarnation, the producer number and the sequence number.
    origin: u64,
    pub append_time_ms: u64,
}

impl RecordIdentity {
    #[must_use]
    pub fn new(offset: Offset, origin: &Origin, append_time_ms: u64) -> Self {
        let origin = origin.member.incarnation.0.rotate_left(32)
            ^ (u64::from(origin.producer) << 48)
            ^ origin.sequence;
        Self { offset, origin, append_time_ms }
    }

    #[must_use]
    pub fn is_of(self, offset: Offset, origin: &Origin) -> bool {
        self == Self::new(offset, origin, self.append_time_ms)
    }
}

const FLAG_RELEASED: u8 = 1;
const FLAG_SETTLED: u8 = 1;
const FLAG_RETAINED: u8 = 1;
const INCOMING_VERSION: u8 = 2;
const ATTEMPT_VERSION: u8 = 3;
const LAST_RECORD_VERSION: u8 = 2;
const MOVED_VERSION: u8 = 3;

impl Parked {
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut writer = Writer::versioned(STATE_VERSION, 16 + self.record.len());
        writer.number(self.since_ms);
        writer.bytes(&self.record);
        writer.finish()
    }

    /// Decodes a value of any released version.
    ///
    /// # Errors
    ///
    /// [`FormatError`]: the state is damaged or from a newer version; its partition must not be served.
    pub fn decode(bytes: Bytes) -> Result<Self, FormatError> {
        let mut reader = read_version_1(bytes, "parked version")?;
        let parked =
            Self { since_ms: reader.number("parked since")?, record: reader.bytes("parked record")? };
        reader.finish()?;
        Ok(parked)
    }
}

impl SessionOut {
    /// A delivery whose message the log has lost. PUBREL ends it at the client.
    #[must_use]
    pub fn without_record(queue: QueueId) -> Self {
        Self { queue, partition: NO_PARTITION, offset: NO_RECORD, released: true }
    }

    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut writer = Writer::versioned(STATE_VERSION, 32 + self.queue.name.len());
        writer.u8(flag(self.released, FLAG_RELEASED));
        write_queue(&mut writer, &self.queue);
        writer.number(self.partition.0.into());
        writer.number(self.offset);
        writer.finish()
    }

    /// Decodes a value of any released version.
    ///
    /// # Errors
    ///
    /// [`FormatError`]: the state is damaged or from a newer version; its partition must not be served.
    pub fn decode(bytes: Bytes) -> Result<Self, FormatError> {
        let mut reader = read_version_1(bytes, "outgoing id version")?;
        let flags = read_flags(&mut reader, "outgoing id flags", FLAG_RELEASED)?;
        let queue = read_queue(&mut reader)?;
        let partition = Partition(reader.number_u16("partition")?);
        let offset = reader.number("offset")?;
        reader.finish()?;
        Ok(Self { queue, partition, offset, released: flags & FLAG_RELEASED != 0 })
    }
}

/// Value: version, flags (bit 0: settled), unique id, since, partitions found. Version 1 has neither flags nor partitions.
/// Version 3 adds the id of the attempt, the stage, and flags (bit 0: found among the retained messages). It is written only
/// for what version 2 cannot say.
impl IncomingPublish {
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let is_first = self.attempt_id == self.unique_id
            && matches!(self.stage, PublishStage::UnderWay | PublishStage::Settled);
        let mut writer = Writer::versioned(if is_first { INCOMING_VERSION } else { ATTEMPT_VERSION }, 25);
        writer.u8(flag(self.is_settled(), FLAG_SETTLED));
        writer.u128(self.unique_id);
        writer.number(self.since_ms);
        writer.number(self.found.partitions);
        if !is_first {
            writer.u128(self.attempt_id);
            writer.u8(self.stage as u8);
            writer.u8(flag(self.found.is_retained, FLAG_RETAINED));
        }
        writer.finish()
    }

    /// Decodes a value of any released version.
    ///
    /// # Errors
    ///
    /// [`FormatError`]: the state is damaged or from a newer version; its partition must not be served.
    pub fn decode(bytes: Bytes) -> Result<Self, FormatError> {
        let mut reader = Reader::new(bytes);
        let version = reader.u8("incoming id version")?;
        let flags = match version {
            STATE_VERSION => 0,
            INCOMING_VERSION | ATTEMPT_VERSION => read_flags(&mut reader, "incoming id flags", FLAG_SETTLED)?,
            version => {
                return Err(FormatError::Unknown { field: "incoming id version", value: version.into() });
            }
        };
        let mut value = Self::new(reader.u128("unique id")?, reader.number("intent since")?);
        if flags & FLAG_SETTLED != 0 {
            value.stage = PublishStage::Settled;
        }
        if version >= INCOMING_VERSION {
            value.found.partitions = reader.number("partitions found")?;
        }
        if version == ATTEMPT_VERSION {
            value.attempt_id = reader.u128("attempt id")?;
            let stage = reader.u8("publish stage")?;
            value.stage = PublishStage::from_number(stage)
                .ok_or(FormatError::Unknown { field: "publish stage", value: stage.into() })?;
            value.found.is_retained = read_flags(&mut reader, "attempt flags", FLAG_RETAINED)? != 0;
        }
        reader.finish()?;
        Ok(value)
    }
}

impl PartitionOwner {
    /// Notes that the log has lost everything from `from` on.
    pub fn mark_truncated(&mut self, from: Offset) {
        (self.is_end_lost, self.last_record) = (true, None);
        self.processed = self.processed.min(from);
        self.trim_floor = self.trim_floor.min(from);
        self.moved_to = self.moved_to.min(from);
    }

    /// The message log may be trimmed below this offset.
    #[must_use]
    pub fn log_floor(&self) -> Offset {
        self.trim_floor.max(self.moved_to)
    }

    #[must_use]
    pub fn encode(&self) -> Bytes {
        let version = match self.last_record {
            _ if self.moved_to > 0 => MOVED_VERSION,
            Some(_) => LAST_RECORD_VERSION,
            None => STATE_VERSION,
        };
        let mut writer = Writer::versioned(version, 64);
        writer.number(self.epoch.0.into());
        writer.number(self.trim_floor);
        let marks = (u64::from(self.is_end_lost) * END_LOST) | (u64::from(self.is_handed_over) * HANDED_OVER);
        writer.number(self.processed | marks);
        writer.number(self.connection_counter.into());
        writer.number(self.session_counter.into());
        if version == MOVED_VERSION {
            writer.number(self.moved_to);
        }
        if let Some(RecordIdentity { offset, origin, append_time_ms }) = self.last_record {
            for number in [offset, origin, append_time_ms] {
                writer.number(number);
            }
        }
        writer.finish()
    }

    /// Decodes a value of any released version.
    ///
    /// # Errors
    ///
    /// [`FormatError`]: the state is damaged or from a newer version; its partition must not be served.
    pub fn decode(bytes: Bytes) -> Result<Self, FormatError> {
        let mut reader = Reader::new(bytes);
        let version = reader.u8("owner version")?;
        if !matches!(version, STATE_VERSION | LAST_RECORD_VERSION | MOVED_VERSION) {
            return Err(FormatError::Unknown { field: "owner version", value: version.into() });
        }
        let epoch = OwnerEpoch(reader.number_u32("owner epoch")?);
        let trim_floor = reader.number("trim floor")?;
        let processed = reader.number("processed offset")?;
        let owner = Self {
            epoch,
            trim_floor,
            processed: processed & !(END_LOST | HANDED_OVER),
            is_end_lost: processed & END_LOST != 0,
            is_handed_over: processed & HANDED_OVER != 0,
            connection_counter: reader.number_u32("connection counter")?,
            session_counter: reader.number_u32("session counter")?,
            moved_to: if version == MOVED_VERSION { reader.number("moved offset")? } else { 0 },
            last_record: if version == STATE_VERSION || (version == MOVED_VERSION && reader.is_empty()) {
                None
            } else {
                Some(RecordIdentity {
                    offset: reader.number("last offset")?,
                    origin: reader.number("last origin")?,
                    append_time_ms: reader.number("last append time")?,
                })
            },
        };
        reader.finish()?;
        Ok(owner)
    }
}

/// How long the queue of a shared subscription lives. Value: version, until, seconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct GroupLifetime {
    /// What members that have left asked for, milliseconds since the Unix epoch. It only grows.
    pub until_ms: u64,
    /// The most that a connected member asks for, from its leave on; 0 without members.
    pub keeps_secs: u32,
}

impl GroupLifetime {
    /// A member leaves that asks for `keeps_secs`.
    pub fn extend(&mut self, keeps_secs: u32, now_ms: u64) {
        self.until_ms = self.until_ms.max(now_ms.saturating_add(u64::from(keeps_secs) * 1_000));
    }

    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut writer = Writer::versioned(STATE_VERSION, 16);
        writer.number(self.until_ms);
        writer.number(self.keeps_secs.into());
        writer.finish()
    }

    /// Decodes a value of any released version.
    ///
    /// # Errors
    ///
    /// [`FormatError`]: the state is damaged or from a newer version; its partition must not be served.
    pub fn decode(bytes: Bytes) -> Result<Self, FormatError> {
        let mut reader = read_version_1(bytes, "group version")?;
        let lifetime =
            Self { until_ms: reader.number("group until")?, keeps_secs: reader.number_u32("group keeps")? };
        reader.finish()?;
        Ok(lifetime)
    }
}

#[cfg(test)]
mod tests {
    use super::super::hex;
    use super::*;
    use crate::attach::SessionNumber;
    use crate::partition::QueueKind;
    use crate::session::in_flight::Found;
    use proptest::prelude::*;

    #[test]
    fn each_version_keeps_the_bytes_of_every_value() {
        let parked = Parked { since_ms: 300, record: Bytes::from_static(b"r") };
        let queue = QueueId { kind: QueueKind::SharedGroup, name: "g".into(), number: SessionNumber(1) };
        let out = SessionOut { queue, partition: Partition(3), offset: 300, released: true };
        let publisher = IncomingPublish {
            stage: PublishStage::Settled,
            found: Found { partitions: 5, is_retained: false },
            ..IncomingPublish::new(7, 300)
        };
        let owner = PartitionOwner {
            epoch: OwnerEpoch(2),
            trim_floor: 300,
            moved_to: 0,
            processed: 301,
            is_end_lost: false,
            is_handed_over: false,
            connection_counter: 4,
            session_counter: 5,
            last_record: None,
        };
        let cut = PartitionOwner { is_end_lost: true, ..owner };

        let last_record = Some(RecordIdentity { offset: 6, origin: 7, append_time_ms: 8 });
        for (last_record, end) in [(None, ""), (last_record, "060708")] {
            let moved = PartitionOwner { moved_to: 9, last_record, ..owner };
            assert_eq!(hex(&moved.encode()), format!("0302ac02ad02040509{end}"));
            assert_eq!(PartitionOwner::decode(moved.encode()), Ok(moved));
        }
        assert_eq!(hex(&parked.encode()), "01ac020172");
        assert_eq!(hex(&out.encode()), "010102016701000000000000000 3ac02".replace(' ', ""));
        assert_eq!(hex(&publisher.encode()), "020107000000000000000000000000000000ac0205");
        assert_eq!(hex(&owner.encode()), "0102ac02ad020405");
        assert_eq!(hex(&cut.encode()), "0102ac02ad82808080808080400405");
        let handed_over = PartitionOwner { is_handed_over: true, ..owner };
        assert_eq!(hex(&handed_over.encode()), "0102ac02ad82808080808080200405");
        assert_eq!(PartitionOwner::decode(handed_over.encode()), Ok(handed_over));
        assert_eq!(Parked::decode(parked.encode()), Ok(parked));
        assert_eq!(SessionOut::decode(out.encode()), Ok(out));
        assert_eq!(IncomingPublish::decode(publisher.encode()), Ok(publisher));
        assert_eq!(PartitionOwner::decode(owner.encode()), Ok(owner));
        assert_eq!(PartitionOwner::decode(cut.encode()), Ok(cut));

        let member = crate::member::Member {
            id: crate::member::MemberId::new("m"),
            incarnation: crate::member::Incarnation(1),
        };
        let last_record = Some(RecordIdentity::new(300, &Origin { member, producer: 1, sequence: 6 }, 7));
        let owner = PartitionOwner { last_record, ..owner };
        assert_eq!(hex(&owner.encode()), "0202ac02ad020405ac028680808090804007");
        assert_eq!(PartitionOwner::decode(owner.encode()), Ok(owner));
    }

    #[test]
    fn version_1_of_an_incoming_id_says_nothing_of_its_records() {
        let stored = [&[1, 7][..], &[0; 15], &[0xac, 0x02]].concat();

        let read = IncomingPublish::decode(Bytes::from(stored));

        assert_eq!(read, Ok(IncomingPublish::new(7, 300)));
    }

    #[test]
    fn a_later_attempt_and_the_lifetime_of_a_group_have_these_bytes() {
        let attempt =
            IncomingPublish::new(7, 0).again(8, 300).searched(Found { partitions: 5, is_retained: true });
        let lifetime = GroupLifetime { until_ms: 300, keeps_secs: 30 };

        assert_eq!(
            hex(&attempt.encode()),
            "030007000000000000000000000000000000ac0205080000000000000000000000000000000301"
        );
        assert_eq!(hex(&lifetime.encode()), "01ac021e");
        assert_eq!(IncomingPublish::decode(attempt.encode()), Ok(attempt));
        assert_eq!(GroupLifetime::decode(lifetime.encode()), Ok(lifetime));
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_never_panic_and_unknown_versions_are_refused(
            version in 0_u8..5,
            bytes in proptest::collection::vec(any::<u8>(), 0..64),
        ) {
            let mut versioned = vec![version];
            versioned.extend(&bytes);
            let versioned = Bytes::from(versioned);
            let read = [
                Parked::decode(versioned.clone()).is_ok(),
                SessionOut::decode(versioned.clone()).is_ok(),
                IncomingPublish::decode(versioned.clone()).is_ok(),
                PartitionOwner::decode(versioned).is_ok(),
            ];
            let newest = [STATE_VERSION, STATE_VERSION, ATTEMPT_VERSION, MOVED_VERSION];
            for (is_read, newest) in read.into_iter().zip(newest) {
                prop_assert!((STATE_VERSION..=newest).contains(&version) || !is_read);
            }
        }
    }
}
