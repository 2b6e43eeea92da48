//! The frame for the messages with which members stay valid while the Kubernetes API is unavailable.

pub use super::generated::Membership;

use super::{WireError, required};
use std::time::Duration;
use tidemill_core::time::BootTime;
use tidemill_membership::hold::message::PeerMessage;
use tidemill_membership::lease::ResourceVersion;

const GRANT_ASK: u32 = 1;
const GRANT: u32 = 2;
const CONSENT_ASK: u32 = 3;
const CONSENT: u32 = 4;

impl From<&PeerMessage> for Membership {
    fn from(message: &PeerMessage) -> Self {
        let empty = Self::default();
        match message {
            PeerMessage::GrantAsk { asked_at, progress } => {
                Self { kind: GRANT_ASK, asked_at_nanos: asked_at.0, progress: *progress, ..empty }
            }
            PeerMessage::Grant { asked_at } => Self { kind: GRANT, asked_at_nanos: asked_at.0, ..empty },
            PeerMessage::ConsentAsk { victim, version, duration } => Self {
                kind: CONSENT_ASK,
                victim: Some(victim.into()),
                version: version.0,
                duration_ms: u64::try_from(duration.as_millis()).unwrap_or(u64::MAX),
                ..empty
            },
            PeerMessage::Consent { victim, version } => {
                Self { kind: CONSENT, victim: Some(victim.into()), version: version.0, ..empty }
            }
        }
    }
}

impl TryFrom<&Membership> for PeerMessage {
    type Error = WireError;

    fn try_from(frame: &Membership) -> Result<Self, WireError> {
        let (asked_at, version) = (BootTime(frame.asked_at_nanos), ResourceVersion(frame.version));
        let victim = || required(frame.victim.as_ref(), "victim").map(Into::into);
        Ok(match frame.kind {
            GRANT_ASK => Self::GrantAsk { asked_at, progress: frame.progress },
            GRANT => Self::Grant { asked_at },
            CONSENT_ASK => Self::ConsentAsk {
                victim: victim()?,
                version,
                duration: Duration::from_millis(frame.duration_ms),
            },
            CONSENT => Self::Consent { victim: victim()?, version },
            kind => return Err(WireError::Value { field: "kind", value: kind.into() }),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::{Body, Frame};
    use tidemill_core::member::{Incarnation, Member, MemberId};

    #[test]
    fn every_message_matches_its_recording_and_decodes_to_itself() {
        let victim = Member { id: MemberId::new("b"), incarnation: Incarnation(7) };
        let (asked_at, version, duration) = (BootTime(5), ResourceVersion(6), Duration::from_millis(9));
        let recorded = [
            (PeerMessage::GrantAsk { asked_at, progress: 3 }, "0b0804e20306080110051803"),
            (PeerMessage::Grant { asked_at }, "090804e2030408021005"),
            (
                PeerMessage::ConsentAsk { victim: victim.clone(), version, duration },
                "190804e203140803220c0a016211070000000000000028063009",
            ),
            (PeerMessage::Consent { victim, version }, "170804e203120804220c0a01621107000000000000002806"),
        ];

        for (message, hex) in recorded {
            let body = Membership::from(&message);
            assert_eq!(PeerMessage::try_from(&body), Ok(message));
            let frame = Frame { sender_epoch: 4, data_sequence: 0, body: Some(Body::Membership(body)) };
            assert_eq!(format!("{:x}", frame.to_wire()), hex);
        }
    }

    #[test]
    fn an_unknown_kind_and_a_missing_member_are_errors() {
        let decode = |kind| PeerMessage::try_from(&Membership { kind, ..Membership::default() });

        assert_eq!(decode(9), Err(WireError::Value { field: "kind", value: 9 }));
        assert_eq!(decode(CONSENT), Err(WireError::Missing { field: "victim" }));
    }
}
