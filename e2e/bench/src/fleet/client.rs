//! The clients of the fleet. All have persistent sessions, and use MQTT 3.1.1 at QoS 1.

use super::ledger::{Ledger, Traffic};
use super::{CONNECTING_MAX, DEVICES, PERIOD};
use anyhow::{Context, Result, ensure};
use bytes::{Buf, BufMut};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tidemill_e2e::connection::{Connection, Hello};
use tidemill_e2e::mosquitto::Endpoint;
use tidemill_e2e::raw_client::RawClient;
use tidemill_e2e::wire::{Arrival, Publish, kind, put_ack, put_publish};
use tokio::io::AsyncWriteExt;
use tokio::sync::{Semaphore, SetOnce};

const PAYLOAD_BYTES: usize = 200;
const COMMAND_INTERVAL: Duration = Duration::from_millis(10);
/// The [`Ledger`] does not use this ID.
const BROADCAST_ID: u64 = 0;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Device,
    /// A member of the shared subscription that receives the telemetry.
    BackEnd,
    /// Sends a command to one device after the other.
    Commander,
}

pub(super) struct Shared {
    /// The prefix of client IDs and topics.
    name: String,
    endpoints: Vec<Endpoint>,
    pub(super) ledger: Ledger,
    must_reconnect: SetOnce<()>,
    connecting: Semaphore,
    /// Each device adds a permit after the broadcast, and one after its reconnect.
    completed: Semaphore,
}

impl Shared {
    pub(super) fn new(name: String, endpoints: &[Endpoint]) -> Arc<Self> {
        Arc::new(Self {
            name,
            endpoints: endpoints.to_vec(),
            ledger: Ledger::default(),
            must_reconnect: SetOnce::new(),
            connecting: Semaphore::new(CONNECTING_MAX),
            completed: Semaphore::new(0),
        })
    }

    pub(super) async fn broadcast(&self) -> Result<Duration> {
        let (mut client, _) = RawClient::connect(self.endpoint(0), 4, &self.name, true).await?;
        let started = Instant::now();
        client.publish(&format!("{}/all", self.name), &BROADCAST_ID.to_be_bytes(), 1, false).await?;
        self.wait_for_devices(started).await
    }

    pub(super) async fn reconnect(&self) -> Result<Duration> {
        let started = Instant::now();
        self.must_reconnect.set(())?;
        self.wait_for_devices(started).await
    }

    async fn wait_for_devices(&self, started: Instant) -> Result<Duration> {
        self.completed.acquire_many(DEVICES).await?.forget();
        Ok(started.elapsed())
    }

    fn endpoint(&self, number: u32) -> &Endpoint {
        &self.endpoints[number as usize % self.endpoints.len()]
    }
}

pub(super) struct Client {
    shared: Arc<Shared>,
    role: Role,
    number: u32,
    id: String,
    connection: Connection,
    published: u16,
    acknowledged: u16,
    has_broadcast: bool,
}

impl Client {
    pub(super) async fn connect(shared: &Arc<Shared>, role: Role, number: u32) -> Result<Self> {
        let name = &shared.name;
        let id = format!("{name}-{role:?}-{number}");
        let mut connection = Connection::open(shared.endpoint(number), &id, false).await?;
        match role {
            Role::Device => {
                connection
                    .subscribe(&[&format!("{name}/command/{number}"), &format!("{name}/all")], 1)
                    .await?;
            }
            Role::BackEnd => {
                connection.subscribe(&[&format!("$share/back-end/{name}/telemetry/+")], 1).await?
            }
            Role::Commander => {}
        }
        let shared = Arc::clone(shared);
        Ok(Self { shared, role, number, id, connection, published: 0, acknowledged: 0, has_broadcast: false })
    }

    pub(super) async fn run(mut self, started: Instant) -> Result<Infallible> {
        self.serve(started).await.context(self.id)
    }

    async fn serve(&mut self, started: Instant) -> Result<Infallible> {
        let period = if self.role == Role::Commander { COMMAND_INTERVAL } else { PERIOD };
        let mut ticks = tokio::time::interval_at((started + period * self.number / DEVICES).into(), period);
        let mut will_reconnect = self.role == Role::Device;
        loop {
            tokio::select! {
                read = self.connection.read_some() => read?,
                _ = ticks.tick() => self.publish(),
                _ = self.shared.must_reconnect.wait(), if will_reconnect && self.acknowledged == self.published => {
                    will_reconnect = false;
                    self.reconnect().await?;
                }
            }
            self.handle_input()?;
            self.connection.flush().await?;
        }
    }

    fn publish(&mut self) {
        let name = &self.shared.name;
        let (traffic, topic) = match self.role {
            Role::Device => (Traffic::Telemetry, format!("{name}/telemetry/{}", self.number)),
            Role::Commander => {
                (Traffic::Command, format!("{name}/command/{}", u32::from(self.published) % DEVICES))
            }
            Role::BackEnd => return,
        };
        let Some(id) = self.shared.ledger.begin(traffic) else { return };
        self.published += 1;
        let publish = Publish { topic: &topic, qos: 1, retain: false, dup: false, packet_id: self.published };
        put_publish(&mut self.connection.output, publish, false, PAYLOAD_BYTES);
        self.connection.output.put_u64(id);
        self.connection.output.put_bytes(b'x', PAYLOAD_BYTES - size_of::<u64>());
    }

    fn handle_input(&mut self) -> Result<()> {
        while let Some(packet) = self.connection.input.next_packet() {
            if packet.kind() == kind::PUBACK {
                self.acknowledged += 1;
                continue;
            }
            let mut arrival = Arrival::parse(packet, false)?;
            put_ack(&mut self.connection.output, kind::PUBACK << 4, arrival.packet_id);
            match arrival.payload.try_get_u64()? {
                BROADCAST_ID if self.has_broadcast => {}
                BROADCAST_ID => {
                    self.has_broadcast = true;
                    self.shared.completed.add_permits(1);
                }
                id => self.shared.ledger.arrive(id),
            }
        }
        Ok(())
    }

    /// Closes the connection without DISCONNECT, and resumes the session at the next broker.
    async fn reconnect(&mut self) -> Result<()> {
        self.connection.stream.shutdown().await?;
        let _permit = self.shared.connecting.acquire().await?;
        let hello = Hello { level: 4, client_id: &self.id, clean: false, properties: &[] };
        let (connection, is_present) =
            Connection::open_as(self.shared.endpoint(self.number + 1), hello).await?;
        ensure!(is_present, "the session was lost");
        self.connection = connection;
        self.shared.completed.add_permits(1);
        Ok(())
    }
}
