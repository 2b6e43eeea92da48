//! Steps of QoS 2 exchanges of persistent sessions on the wire. A request is bounded by the receive maximum of its
//! client, a release by the window.

pub use super::generated::{ExactlyOnce, IncomingPublish, Release, Repeats};

use super::routes::digest_of;
use super::values::packet_id;
use super::{WireError, narrow, required};
use std::collections::BTreeMap;
use tidemill_core::attach as core;
use tidemill_core::packet::PacketId;
use tidemill_core::session::in_flight;
use tidemill_core::session::in_flight::{Found, PublishStage};

impl Repeats {
    pub(super) fn new(repeats: &BTreeMap<PacketId, in_flight::IncomingPublish>) -> Self {
        Self { publishes: repeats.iter().map(|(id, publish)| IncomingPublish::new(*id, publish)).collect() }
    }

    pub(super) fn read(self) -> Result<BTreeMap<PacketId, in_flight::IncomingPublish>, WireError> {
        self.publishes.into_iter().map(IncomingPublish::read).collect()
    }
}

impl From<&core::ExactlyOnceRequest> for ExactlyOnce {
    fn from(request: &core::ExactlyOnceRequest) -> Self {
        Self {
            client_id: request.client_id.to_string(),
            connection: Some(request.connection.into()),
            begin: request.begin.iter().map(|(id, unique_id)| begin(*id, *unique_id)).collect(),
            again: request.again.iter().map(|(id, attempt_id)| begin(*id, *attempt_id)).collect(),
            settled: numbers(&request.settled),
            releases: numbers(&request.releases),
            deliveries: numbers(&request.deliveries),
        }
    }
}

fn begin(packet_id: PacketId, unique_id: u128) -> IncomingPublish {
    IncomingPublish::new(packet_id, &in_flight::IncomingPublish::new(unique_id, 0))
}

fn numbers(packet_ids: &[PacketId]) -> Vec<u32> {
    packet_ids.iter().map(|id| id.get().into()).collect()
}

impl IncomingPublish {
    /// A publish as its owner has stored it.
    #[must_use]
    pub fn new(packet_id: PacketId, publish: &in_flight::IncomingPublish) -> Self {
        let in_flight::IncomingPublish { unique_id, attempt_id, since_ms, stage, found } = *publish;
        Self {
            packet_id: packet_id.get().into(),
            unique_id: Some(unique_id.into()),
            found: found.partitions,
            since_ms,
            stage: stage as u32,
            attempt_id: (attempt_id != unique_id).then(|| attempt_id.into()),
            is_retained: found.is_retained,
        }
    }

    /// Reads the publish and its packet id.
    ///
    /// # Errors
    ///
    /// [`WireError`] when it is malformed.
    pub fn read(self) -> Result<(PacketId, in_flight::IncomingPublish), WireError> {
        let stage = PublishStage::from_number(narrow(self.stage, "stage")?);
        let unique_id = digest_of(self.unique_id)?;
        let publish = in_flight::IncomingPublish {
            unique_id,
            attempt_id: digest_of(self.attempt_id).unwrap_or(unique_id),
            since_ms: self.since_ms,
            stage: stage.ok_or(WireError::Value { field: "stage", value: self.stage.into() })?,
            found: Found { partitions: self.found, is_retained: self.is_retained },
        };
        Ok((packet_id(self.packet_id)?, publish))
    }
}

impl TryFrom<ExactlyOnce> for core::ExactlyOnceRequest {
    type Error = WireError;

    fn try_from(request: ExactlyOnce) -> Result<Self, WireError> {
        let ids = |publish: IncomingPublish| {
            publish.read().map(|(packet_id, publish)| (packet_id, publish.unique_id))
        };
        Ok(Self {
            client_id: request.client_id.into(),
            connection: required(request.connection, "connection")?.into(),
            begin: request.begin.into_iter().map(ids).collect::<Result<_, _>>()?,
            again: request.again.into_iter().map(ids).collect::<Result<_, _>>()?,
            settled: request.settled.into_iter().map(packet_id).collect::<Result<_, _>>()?,
            deliveries: request.deliveries.into_iter().map(packet_id).collect::<Result<_, _>>()?,
            releases: request.releases.into_iter().map(packet_id).collect::<Result<_, _>>()?,
        })
    }
}

impl From<&core::Release> for Release {
    fn from(release: &core::Release) -> Self {
        Self { receiver: Some((&release.receiver).into()), packet_ids: numbers(&release.packet_ids) }
    }
}

impl TryFrom<Release> for core::Release {
    type Error = WireError;

    fn try_from(release: Release) -> Result<Self, WireError> {
        Ok(Self {
            receiver: required(release.receiver, "receiver")?.try_into()?,
            packet_ids: release.packet_ids.into_iter().map(packet_id).collect::<Result<_, _>>()?,
        })
    }
}
