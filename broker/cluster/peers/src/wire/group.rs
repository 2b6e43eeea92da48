//! Members of shared subscriptions on the wire. The fields are those of [`tidemill_core::attach::group`].

pub use super::generated::{GroupLeave, GroupMember};

use super::{WireError, narrow, required};
use tidemill_core::attach::group as core;
use tidemill_core::shared::strategy::Strategy;
use tidemill_core::topic::SharedFilter;

impl From<&core::GroupMember> for GroupMember {
    fn from(member: &core::GroupMember) -> Self {
        Self {
            target: member.target.to_string(),
            receiver: Some((&member.receiver).into()),
            host: Some((&member.host).into()),
            version: member.version,
            window: member.window.into(),
            strategy: member.strategy as u32,
            keeps_secs: member.keeps_secs,
            in_flight: member.in_flight.clone(),
            done: member.done.clone(),
        }
    }
}

impl TryFrom<GroupMember> for core::GroupMember {
    type Error = WireError;

    fn try_from(member: GroupMember) -> Result<Self, WireError> {
        let strategy = Strategy::ALL.into_iter().find(|strategy| *strategy as u32 == member.strategy);
        Ok(Self {
            target: target(member.target)?,
            receiver: required(member.receiver, "receiver")?.try_into()?,
            host: required(member.host.as_ref(), "host")?.into(),
            version: member.version,
            window: narrow(member.window, "window")?,
            strategy: strategy
                .ok_or(WireError::Value { field: "strategy", value: member.strategy.into() })?,
            keeps_secs: member.keeps_secs,
            in_flight: member.in_flight,
            done: member.done,
        })
    }
}

impl From<&core::GroupLeave> for GroupLeave {
    fn from(leave: &core::GroupLeave) -> Self {
        Self {
            target: leave.target.to_string(),
            receiver: Some((&leave.receiver).into()),
            version: leave.version,
            keeps_secs: leave.keeps_secs,
        }
    }
}

impl TryFrom<GroupLeave> for core::GroupLeave {
    type Error = WireError;

    fn try_from(leave: GroupLeave) -> Result<Self, WireError> {
        Ok(Self {
            target: target(leave.target)?,
            receiver: required(leave.receiver, "receiver")?.try_into()?,
            version: leave.version,
            keeps_secs: leave.keeps_secs,
        })
    }
}

fn target(text: String) -> Result<SharedFilter, WireError> {
    required(SharedFilter::parse(&text.into()), "shared filter")
}
