//! Converts these values from and to core types.

use super::{Attachment, CleanStart, Client, Detach, Grant, Reattach, ReattachOutcome, Reattached};
use crate::wire::call::Refusal;
use crate::wire::in_flight::InFlight;
use crate::wire::subscribe::Subscription;
use crate::wire::{WireError, narrow, required};
use bytestring::ByteString;
use tidemill_core::attach as core;
use tidemill_core::attach::group::HostMembers;
use tidemill_core::attach::{
    ConnectionEpoch, HostAttachments, OwnerError, OwnerRequest, SessionLifetime, SessionNumber, WillOutcome,
};
use tidemill_core::member::Member;
use tidemill_core::packet::Version;
use tidemill_core::session::in_flight as session;
use tidemill_core::state::will;

impl From<&core::AttachRequest> for Client {
    fn from(request: &core::AttachRequest) -> Self {
        Self {
            client_id: request.client_id.to_string(),
            host: Some((&request.host).into()),
            version: match request.version {
                Version::V3_1 => 3,
                Version::V3_1_1 => 4,
                Version::V5 => 5,
            },
            clean_start: request.clean_start,
            expiry_secs: match request.lifetime {
                SessionLifetime::Clean => None,
                SessionLifetime::Persistent { expiry_secs } => Some(expiry_secs),
            },
            window: request.window.into(),
            user: request.user.as_ref().map(ToString::to_string),
            connect_time_ms: request.connect_time_ms.map_or(0, u64::from),
            will: request.will.as_deref().map(will::encode),
            event_address: request.identity.as_ref().map(|it| it.address.to_string()),
            event_username: request.identity.as_ref().and_then(|it| Some(it.username.as_ref()?.to_string())),
        }
    }
}

impl TryFrom<Client> for core::AttachRequest {
    type Error = WireError;

    fn try_from(client: Client) -> Result<Self, WireError> {
        if client.client_id.is_empty() {
            return Err(WireError::Missing { field: "client_id" });
        }
        Ok(Self {
            client_id: client.client_id.into(),
            host: Member::from(required(client.host.as_ref(), "host")?),
            version: match client.version {
                3 => Version::V3_1,
                4 => Version::V3_1_1,
                5 => Version::V5,
                value => return Err(WireError::Value { field: "version", value: value.into() }),
            },
            clean_start: client.clean_start,
            lifetime: client
                .expiry_secs
                .map_or(SessionLifetime::Clean, |expiry_secs| SessionLifetime::Persistent { expiry_secs }),
            window: narrow(client.window, "window")?,
            user: client.user.map(ByteString::from),
            connect_time_ms: client.connect_time_ms.try_into().ok(),
            identity: client.event_address.map(|address| {
                core::ClientIdentity {
                    username: client.event_username.map(Into::into),
                    address: address.into(),
                }
                .into()
            }),
            will: client.will.map(|bytes| will::decode(bytes).map(Box::new)).transpose()?,
        })
    }
}

impl From<&core::Detach> for Detach {
    fn from(detach: &core::Detach) -> Self {
        Self {
            client_id: detach.client_id.to_string(),
            connection: Some(detach.connection.into()),
            session_expiry_secs: detach.session_expiry_secs,
            in_flight: detach.in_flight.as_deref().map(InFlight::from),
            reason: detach.reason.as_ref().map(ToString::to_string),
            will: match detach.will {
                WillOutcome::Over => 0,
                WillOutcome::Absent => 1,
                WillOutcome::Due => 2,
                WillOutcome::DueUnlessBack => 3,
            },
        }
    }
}

impl TryFrom<Detach> for core::Detach {
    type Error = WireError;

    fn try_from(detach: Detach) -> Result<Self, WireError> {
        Ok(Self {
            client_id: detach.client_id.into(),
            connection: required(detach.connection, "connection")?.into(),
            session_expiry_secs: detach.session_expiry_secs,
            in_flight: in_flight(detach.in_flight)?,
            reason: detach.reason.map(Into::into),
            will: match detach.will {
                0 => WillOutcome::Over,
                1 => WillOutcome::Absent,
                2 => WillOutcome::Due,
                3 => WillOutcome::DueUnlessBack,
                value => return Err(WireError::Value { field: "will", value: value.into() }),
            },
        })
    }
}

fn in_flight(in_flight: Option<InFlight>) -> Result<Option<Box<session::InFlight>>, WireError> {
    in_flight.map(|in_flight| session::InFlight::try_from(in_flight).map(Box::new)).transpose()
}

impl From<&core::Attachment> for Attachment {
    fn from(attachment: &core::Attachment) -> Self {
        Self {
            client: Some((&attachment.request).into()),
            session: attachment.session.0,
            first: Some(attachment.first.into()),
            connection: Some(attachment.connection.into()),
            done: attachment.done.clone(),
            in_flight: attachment.in_flight.clone(),
        }
    }
}

impl TryFrom<Attachment> for core::Attachment {
    type Error = WireError;

    fn try_from(attachment: Attachment) -> Result<Self, WireError> {
        Ok(Self {
            request: required(attachment.client, "client")?.try_into()?,
            session: SessionNumber(attachment.session),
            first: required(attachment.first, "first")?.into(),
            connection: required(attachment.connection, "connection")?.into(),
            done: attachment.done,
            in_flight: attachment.in_flight,
        })
    }
}

impl From<&core::AttachGrant> for Grant {
    fn from(grant: &core::AttachGrant) -> Self {
        Self {
            session: grant.session.0,
            connection: Some(grant.connection.into()),
            session_present: grant.session_present,
            subscriptions: grant.subscriptions.iter().map(Subscription::from).collect(),
            discarded: grant.discarded.iter().map(Subscription::from).collect(),
            in_flight: grant.in_flight.as_deref().map(InFlight::from),
            is_unstored: grant.is_unstored,
            may_be_new: grant.may_be_new,
        }
    }
}

impl TryFrom<Grant> for core::AttachGrant {
    type Error = WireError;

    fn try_from(grant: Grant) -> Result<Self, WireError> {
        let subscriptions = grant.subscriptions.into_iter().map(TryInto::try_into);
        Ok(Self {
            session: SessionNumber(grant.session),
            connection: required(grant.connection, "connection")?.into(),
            session_present: grant.session_present,
            subscriptions: subscriptions.collect::<Result<_, WireError>>()?,
            discarded: grant.discarded.into_iter().map(TryInto::try_into).collect::<Result<_, _>>()?,
            in_flight: in_flight(grant.in_flight)?,
            is_unstored: grant.is_unstored,
            may_be_new: grant.may_be_new,
        })
    }
}

impl From<&core::CleanStart> for CleanStart {
    fn from(start: &core::CleanStart) -> Self {
        Self {
            client_id: start.client_id.to_string(),
            user: start.user.as_ref().map(ToString::to_string),
            connection: Some(start.connection.into()),
        }
    }
}

impl TryFrom<CleanStart> for core::CleanStart {
    type Error = WireError;

    fn try_from(start: CleanStart) -> Result<Self, WireError> {
        Ok(Self {
            client_id: start.client_id.into(),
            user: start.user.map(Into::into),
            connection: required(start.connection, "connection")?.into(),
        })
    }
}

impl Reattach {
    /// Lists the connections of `host`.
    #[must_use]
    pub fn new(host: &Member, attachments: &HostAttachments) -> Self {
        let HostAttachments { attached, attaching, granted, members, clean_starts } = attachments;
        Self {
            host: Some(host.into()),
            attachments: attached.iter().map(Into::into).collect(),
            attaching: attaching.iter().map(ToString::to_string).collect(),
            granted: granted.map(Into::into),
            members: members.listed.iter().map(Into::into).collect(),
            members_version: members.version,
            clean_starts: clean_starts.iter().map(Into::into).collect(),
        }
    }

    /// Reads the request.
    ///
    /// # Errors
    ///
    /// [`WireError`] when it is malformed.
    pub fn read(self) -> Result<OwnerRequest, WireError> {
        let host = Member::from(required(self.host.as_ref(), "host")?);
        let attached = self.attachments.into_iter().map(TryInto::try_into);
        let attachments = HostAttachments {
            attached: attached.collect::<Result<_, WireError>>()?,
            attaching: self.attaching.into_iter().map(Into::into).collect(),
            granted: self.granted.map(Into::into),
            clean_starts: self.clean_starts.into_iter().map(TryInto::try_into).collect::<Result<_, _>>()?,
            members: HostMembers {
                listed: self.members.into_iter().map(TryInto::try_into).collect::<Result<_, _>>()?,
                version: self.members_version,
            },
        };
        Ok(OwnerRequest::Reattach { host, attachments })
    }
}

/// The owner's answer for each attachment, in order.
type ReattachOutcomes = Vec<Result<ConnectionEpoch, OwnerError>>;

impl From<&ReattachOutcomes> for Reattached {
    fn from(outcomes: &ReattachOutcomes) -> Self {
        let outcome = |outcome: &Result<ConnectionEpoch, OwnerError>| match outcome {
            Ok(connection) => ReattachOutcome { connection: Some((*connection).into()), refusal: 0 },
            Err(error) => {
                ReattachOutcome { connection: None, refusal: Refusal::Owner(*error).number().into() }
            }
        };
        Self { outcomes: outcomes.iter().map(outcome).collect() }
    }
}

impl TryFrom<Reattached> for ReattachOutcomes {
    type Error = WireError;

    fn try_from(reattached: Reattached) -> Result<Self, WireError> {
        let outcome = |outcome: ReattachOutcome| {
            if let Some(connection) = outcome.connection {
                return Ok(Ok(connection.into()));
            }
            Ok(Err(match Refusal::from_number(narrow(outcome.refusal, "refusal")?)? {
                Refusal::Owner(error) => error,
                Refusal::NotOwner => OwnerError::Unavailable,
            }))
        };
        reattached.outcomes.into_iter().map(outcome).collect()
    }
}
