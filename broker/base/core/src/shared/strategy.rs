//! The strategies for selecting a member.

use crate::message::Message;
use serde::{Deserialize, Serialize};

/// How the members of a group share its messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum Strategy {
    /// Anyone, with equal chances.
    Random,
    /// One after the other.
    #[default]
    RoundRobin,
    /// All to one member, until it goes; then to the next one.
    Sticky,
    /// To the member with the fewest messages in flight or waiting; among equals one after the other.
    LeastInFlight,
    /// All of one publisher to the same member.
    HashPublisher,
    /// All of one topic to the same member.
    HashTopic,
}

impl Strategy {
    /// By their numbers between brokers.
    pub const ALL: [Self; 6] = [
        Self::Random,
        Self::RoundRobin,
        Self::Sticky,
        Self::LeastInFlight,
        Self::HashPublisher,
        Self::HashTopic,
    ];

    /// Whether messages with the same key go to the same member.
    #[must_use]
    pub fn has_keys(self) -> bool {
        matches!(self, Self::HashPublisher | Self::HashTopic)
    }

    /// Whether consecutive messages are meant for the same member.
    #[must_use]
    pub fn has_affinity(self) -> bool {
        self.has_keys() || self == Self::Sticky
    }

    #[must_use]
    pub fn key_of(self, message: &Message) -> Option<&str> {
        match self {
            Self::HashPublisher => Some(&message.publisher),
            Self::HashTopic => Some(message.topic.as_str()),
            Self::Random | Self::RoundRobin | Self::Sticky | Self::LeastInFlight => None,
        }
    }
}
