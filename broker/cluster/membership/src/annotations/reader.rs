//! Parses the fields and annotations of a Lease.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::{
    CONTAINER, DECLARED_DEAD, DecodeError, ENDPOINT, EPOCH, FORMAT, LOG, LOG_CUT_OFF, LeaseFields,
    MEMBER_EPOCH, MODE, PROTOCOL, REACHABLE, RENEWAL, ROUTE_DIGEST, STATE, STORAGE_FORMAT, STORE,
    STORE_UNREACHABLE, STREAMS_REVISION, TIMINGS, TROUBLES, VERDICT, VIEW_HISTORY, VIEW_MEMBERS, VIEW_NUMBER,
};
use crate::lease::{
    FORMAT_UNOPENED, GroupLease, Holder, MemberLease, MemberState, NamedMember, ProtocolRange, Verdict, View,
};
use crate::log_reach::LogAccess;
use crate::timings::{Mode, Timings};
use tidemill_core::member::{Incarnation, Member, MemberEpoch, MemberId, OwnerEpoch};

/// Reads the fields of one lease.
pub(super) struct Reader<'a> {
    pub(super) fields: &'a LeaseFields,
}

impl<'a> Reader<'a> {
    fn text(&self, field: &'static str) -> Result<&'a str, DecodeError> {
        self.fields.annotations.get(field).map(String::as_str).ok_or(DecodeError::Field { field })
    }

    fn number<T: std::str::FromStr>(&self, field: &'static str) -> Result<T, DecodeError> {
        parse(self.text(field)?, field)
    }

    fn holder(&self) -> Option<&'a str> {
        self.fields.holder_identity.as_deref().filter(|identity| !identity.is_empty())
    }

    fn is_new(&self) -> bool {
        self.holder().is_none() && !self.fields.annotations.contains_key(FORMAT)
    }

    /// The epoch. Before the first broker has written the lease it is in `leaseTransitions` only.
    fn epoch<T: TryFrom<i32> + std::str::FromStr>(&self) -> Result<T, DecodeError> {
        if self.fields.annotations.contains_key(EPOCH) {
            return self.number(EPOCH);
        }
        T::try_from(self.fields.transitions).map_err(|_| DecodeError::Field { field: "leaseTransitions" })
    }

    pub(super) fn member(&self) -> Result<MemberLease, DecodeError> {
        let epoch = MemberEpoch(self.epoch()?);
        let declared_dead = self.fields.annotations.get(DECLARED_DEAD).filter(|uid| !uid.is_empty()).cloned();
        if self.is_new() {
            return Ok(MemberLease { declared_dead, ..MemberLease::vacant(epoch) });
        }
        let holder = self.holder().map(|identity| self.member_holder(identity)).transpose()?;
        let route_digest = u128::from_str_radix(self.text(ROUTE_DIGEST)?, 16)
            .map_err(|_| DecodeError::Field { field: ROUTE_DIGEST })?;
        let reaches_store = self.signed(STORE, holder.as_ref()) != STORE_UNREACHABLE;
        let log_access = match self.signed(LOG, holder.as_ref()) {
            LOG_CUT_OFF => LogAccess::CutOff,
            _ => LogAccess::AsOthers,
        };
        let troubles = self.signed(TROUBLES, holder.as_ref()).to_owned();
        let streams_revision = self.signed(STREAMS_REVISION, holder.as_ref()).parse().unwrap_or_default();
        let settings_hash = self.signed(super::SETTINGS_HASH, holder.as_ref()).parse().ok();
        let store_status = self.signed(super::STORE_STATUS, holder.as_ref()).to_owned();
        let formats = self.signed(STORAGE_FORMAT, holder.as_ref()).split_once('/');
        let storage_format = formats.and_then(|(first, _)| first.parse().ok()).unwrap_or(FORMAT_UNOPENED);
        Ok(MemberLease {
            holder,
            epoch,
            renewal: self.number(RENEWAL)?,
            endpoint: self.text(ENDPOINT)?.to_owned(),
            state: self.state()?,
            protocol: self.protocol()?,
            reachable: list(self.text(REACHABLE)?, ',').map(MemberId::new).collect::<BTreeSet<_>>(),
            route_digest,
            view_number: self.number(VIEW_NUMBER)?,
            mode: self.mode()?,
            timings: self.timings()?,
            log_access,
            reaches_store,
            troubles,
            streams_revision,
            settings_hash,
            store_status,
            storage_format,
            declared_dead,
        })
    }

    /// What `holder` itself wrote into `field`; empty if it did not.
    fn signed(&self, field: &'static str, holder: Option<&Holder>) -> &'a str {
        let written = self.fields.annotations.get(field).and_then(|text| text.split_once(' '));
        let incarnation = holder.map(|holder| holder.member.incarnation.to_string());
        written.filter(|(by, _)| Some(*by) == incarnation.as_deref()).map_or("", |(_, text)| text)
    }

    fn member_holder(&self, identity: &str) -> Result<Holder, DecodeError> {
        let malformed = DecodeError::Field { field: "holderIdentity" };
        let mut parts = identity.rsplitn(3, '_');
        let (Some(incarnation), Some(pod_uid), Some(name)) = (parts.next(), parts.next(), parts.next())
        else {
            return Err(malformed);
        };
        let container = self.text(CONTAINER)?;
        Ok(Holder {
            member: Member {
                id: MemberId::new(name),
                incarnation: incarnation_of(incarnation, "holderIdentity")?,
            },
            pod_uid: pod_uid.to_owned(),
            container_id: (!container.is_empty()).then(|| container.to_owned()),
        })
    }

    pub(super) fn group(&self) -> Result<GroupLease, DecodeError> {
        let epoch = OwnerEpoch(self.epoch()?);
        let Some(identity) = self.holder() else {
            return Ok(GroupLease { holder: None, epoch });
        };
        let (name, incarnation) =
            identity.rsplit_once('_').ok_or(DecodeError::Field { field: "holderIdentity" })?;
        let member =
            Member { id: MemberId::new(name), incarnation: incarnation_of(incarnation, "holderIdentity")? };
        let holder = NamedMember { member, epoch: MemberEpoch(self.number(MEMBER_EPOCH)?) };
        Ok(GroupLease { holder: Some(holder), epoch })
    }

    pub(super) fn view(&self) -> Result<View, DecodeError> {
        if self.is_new() {
            return Ok(View::default());
        }
        let mut history = BTreeMap::new();
        for entry in list(self.text(VIEW_HISTORY)?, ';') {
            let (number, members) =
                entry.split_once('=').ok_or(DecodeError::Field { field: VIEW_HISTORY })?;
            history.insert(parse(number, VIEW_HISTORY)?, members_of(members, VIEW_HISTORY)?);
        }
        Ok(View {
            number: self.number(VIEW_NUMBER)?,
            members: members_of(self.text(VIEW_MEMBERS)?, VIEW_MEMBERS)?,
            verdict: self.verdict()?,
            history,
        })
    }

    fn verdict(&self) -> Result<Option<Verdict>, DecodeError> {
        let malformed = || DecodeError::Field { field: VERDICT };
        let text = self.text(VERDICT)?;
        if text.is_empty() {
            return Ok(None);
        }
        let (number, rest) = text.split_once('=').ok_or_else(malformed)?;
        let (by, dropped) = rest.split_once('=').ok_or_else(malformed)?;
        let mut verdict =
            Verdict { number: parse(number, VERDICT)?, by: MemberId::new(by), dropped: Vec::new() };
        for entry in list(dropped, ',') {
            let (name, incarnation) = entry.rsplit_once(':').ok_or_else(malformed)?;
            let incarnation = incarnation_of(incarnation, VERDICT)?;
            verdict.dropped.push(Member { id: MemberId::new(name), incarnation });
        }
        Ok(Some(verdict))
    }

    fn state(&self) -> Result<MemberState, DecodeError> {
        match self.text(STATE)? {
            "Joining" => Ok(MemberState::Joining),
            "Serving" => Ok(MemberState::Serving),
            "Draining" => Ok(MemberState::Draining),
            "Leaving" => Ok(MemberState::Leaving),
            _ => Err(DecodeError::Field { field: STATE }),
        }
    }

    fn mode(&self) -> Result<Mode, DecodeError> {
        match self.text(MODE)? {
            "hold" => Ok(Mode::Hold),
            "disconnect" => Ok(Mode::Disconnect),
            _ => Err(DecodeError::Field { field: MODE }),
        }
    }

    fn protocol(&self) -> Result<ProtocolRange, DecodeError> {
        let (min, max) =
            self.text(PROTOCOL)?.split_once('-').ok_or(DecodeError::Field { field: PROTOCOL })?;
        Ok(ProtocolRange { min: parse(min, PROTOCOL)?, max: parse(max, PROTOCOL)? })
    }

    fn timings(&self) -> Result<Timings, DecodeError> {
        let mut parts = self.text(TIMINGS)?.splitn(4, '/');
        let mut next = || {
            let millis = parts.next().ok_or(DecodeError::Field { field: TIMINGS })?;
            parse(millis, TIMINGS).map(Duration::from_millis)
        };
        Ok(Timings { renew: next()?, stop_after: next()?, duration: next()?, hold_limit: next()? })
    }
}

fn members_of(text: &str, field: &'static str) -> Result<BTreeMap<MemberId, NamedMember>, DecodeError> {
    let mut members = BTreeMap::new();
    for entry in list(text, ',') {
        let mut parts = entry.rsplitn(3, ':');
        let (Some(epoch), Some(incarnation), Some(name)) = (parts.next(), parts.next(), parts.next()) else {
            return Err(DecodeError::Field { field });
        };
        let id = MemberId::new(name);
        let member = Member { id: id.clone(), incarnation: incarnation_of(incarnation, field)? };
        members.insert(id, NamedMember { member, epoch: MemberEpoch(parse(epoch, field)?) });
    }
    Ok(members)
}

/// An empty `text` has no parts.
fn list(text: &str, separator: char) -> impl Iterator<Item = &str> {
    text.split(separator).filter(|part| !part.is_empty())
}

fn incarnation_of(text: &str, field: &'static str) -> Result<Incarnation, DecodeError> {
    u64::from_str_radix(text, 16).map(Incarnation).map_err(|_| DecodeError::Field { field })
}

fn parse<T: std::str::FromStr>(text: &str, field: &'static str) -> Result<T, DecodeError> {
    text.parse().map_err(|_| DecodeError::Field { field })
}
