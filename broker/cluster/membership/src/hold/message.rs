//! The peer messages of the mode `hold`.

use serde::{Deserialize, Serialize};
use std::time::Duration;

use crate::lease::ResourceVersion;
use tidemill_core::member::Member;
use tidemill_core::time::BootTime;

/// A message of one member to another. Messages may get lost, late or repeated.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PeerMessage {
    /// "Confirm that I stay valid." Sent regularly to the members of the sender's view.
    GrantAsk {
        /// The time of the question by the sender's clock.
        asked_at: BootTime,
        /// The view number plus the sum of the epochs in the group leases, as the sender has read them.
        progress: u64,
    },
    /// "I confirm that you stay valid."
    Grant {
        /// Copied from the question, because the grant counts from there.
        asked_at: BootTime,
    },
    /// "May I expire this incarnation?"
    ConsentAsk {
        victim: Member,
        /// The version at which the victim's lease was not renewed for its duration.
        version: ResourceVersion,
        /// The duration in the victim's lease.
        #[serde(with = "tidemill_core::serialization::milliseconds")]
        duration: Duration,
    },
    /// "I have sent the victim no grant for one duration, and send none while its lease has this version."
    Consent { victim: Member, version: ResourceVersion },
}
