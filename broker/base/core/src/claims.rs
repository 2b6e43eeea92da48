//! Determines the trim point of a partition. Each reader that may still need records has a claim, and the lowest claim
//! limits trimming.

use crate::attach::QueueId;
use crate::partition::{Offset, QueueKind};
use std::fmt;

/// Somebody needs all records of a partition from `from` on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Claim {
    pub holder: Holder,
    pub from: Offset,
}

/// Who has a claim.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Holder {
    /// A queue that has not delivered everything, or whose receiver has not acknowledged it.
    Queue(QueueId),
    /// The search for QoS 2 publishes whose host died before their outcome was stored: they are among the newest records.
    UnsettledPublishes,
}

impl fmt::Display for Holder {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Queue(QueueId { kind, name, .. }) => match kind {
                QueueKind::Session => write!(formatter, "session {name}"),
                QueueKind::SharedGroup => write!(formatter, "shared subscription group {name}"),
                QueueKind::StreamConsumer => write!(formatter, "stream consumer {name}"),
            },
            Self::UnsettledPublishes => formatter.write_str("unsettled QoS 2 publishes"),
        }
    }
}

/// The claims on the records of one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Claims {
    end: Offset,
    claims: Vec<Claim>,
}

impl Claims {
    /// Without a claim nothing below `end` is needed; what comes from there on was not looked at yet.
    #[must_use]
    pub fn below(end: Offset) -> Self {
        Self { end, claims: Vec::new() }
    }

    #[must_use]
    pub fn with(mut self, claim: impl IntoIterator<Item = Claim>) -> Self {
        self.claims.extend(claim);
        self
    }

    /// The claim that decides, if there is one below the end. Of equal ones it is the first that was added.
    #[must_use]
    pub fn lowest(&self) -> Option<&Claim> {
        self.claims.iter().filter(|claim| claim.from < self.end).min_by_key(|claim| claim.from)
    }

    /// Everything below may be trimmed.
    #[must_use]
    pub fn floor(&self) -> Offset {
        self.lowest().map_or(self.end, |claim| claim.from)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::attach::SessionNumber;

    fn queue(name: &'static str, from: Offset) -> Claim {
        let id = QueueId { kind: QueueKind::Session, name: name.into(), number: SessionNumber(1) };
        Claim { holder: Holder::Queue(id), from }
    }

    fn unsettled(from: Offset) -> Claim {
        Claim { holder: Holder::UnsettledPublishes, from }
    }

    #[test]
    fn the_lowest_claim_decides_and_its_holder_can_be_named() {
        let claims = Claims::below(100).with([queue("fast", 90), queue("slow", 7), unsettled(60)]);

        assert_eq!(claims.floor(), 7);
        assert_eq!(claims.lowest().unwrap().holder.to_string(), "session slow");
        let claims = Claims::below(100).with([queue("fast", 90), unsettled(60)]);
        assert_eq!(claims.lowest().unwrap().holder.to_string(), "unsettled QoS 2 publishes");
    }

    #[test]
    fn without_a_claim_everything_up_to_the_end_may_go_and_nothing_beyond() {
        assert_eq!(Claims::below(100).floor(), 100);
        let beyond = Claims::below(100).with([queue("fast", 100), unsettled(200)]);
        assert_eq!((beyond.floor(), beyond.lowest()), (100, None));
    }
}
