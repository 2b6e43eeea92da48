//! The stored value of a slot.

use crate::layout::Layout;
use tidemill_core::stream::field::fields;
use tidemill_kafka::Offsets;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Positions {
    /// `None` if the Kafka cluster has no topic IDs.
    pub(super) topic_id: Option<String>,
    /// The route must check its consumer group for reset offsets before it continues.
    pub(super) is_paused: bool,
    /// The offset of the first unfinished record. A partition without one was added later.
    pub(super) offsets: Offsets,
}

impl Positions {
    /// False if the topic was recreated.
    pub(super) fn apply_to(&self, layout: &Layout) -> bool {
        self.topic_id.as_deref().zip(layout.id()).is_none_or(|(stored, current)| stored == current)
    }
}

fields!(Positions { topic_id, is_paused, offsets });

#[cfg(test)]
mod tests {
    use super::*;
    use tidemill_core::stream::field::Field;

    #[test]
    fn the_stored_format_is_stable() {
        let positions =
            Positions { topic_id: Some("id".into()), is_paused: true, offsets: [(3, 0), (67, 300)].into() };
        let mut bytes = vec![1, 1, 2, b'i', b'd', 1, 2, 3, 0, 67, 0xac, 2];
        assert_eq!(positions.to_bytes(), bytes);
        assert_eq!(Positions::from_bytes(bytes.clone().into()).unwrap(), positions);

        bytes[0] = 99;
        assert!(Positions::from_bytes(bytes.into()).is_err());
    }
}
