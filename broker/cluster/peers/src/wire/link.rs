//! Frames of the link itself: greeting, heartbeat and credit.

pub use super::generated::{AppendHint, Appended, Break, Credit, Hello, MemberName, Ping, Pong};

use super::{Lane, WireError};
use tidemill_core::member::{Incarnation, Member, MemberId};

impl From<&Member> for MemberName {
    fn from(member: &Member) -> Self {
        Self { id: member.id.as_str().to_owned(), incarnation: member.incarnation.0 }
    }
}

impl From<&MemberName> for Member {
    fn from(name: &MemberName) -> Self {
        Self { id: MemberId::new(&name.id), incarnation: Incarnation(name.incarnation) }
    }
}

impl Hello {
    /// The lane of the connection.
    ///
    /// # Errors
    ///
    /// [`WireError::Value`] for an unknown lane.
    pub fn lane(&self) -> Result<Lane, WireError> {
        Lane::from_number(self.lane).ok_or(WireError::Value { field: "lane", value: self.lane.into() })
    }

    /// The member that sent the greeting.
    ///
    /// # Errors
    ///
    /// [`WireError::Missing`].
    pub fn speaker(&self) -> Result<Member, WireError> {
        self.member.as_ref().map(Member::from).ok_or(WireError::Missing { field: "member" })
    }
}
