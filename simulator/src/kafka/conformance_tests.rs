//! The Kafka store passes the conformance suite on the simulated Kafka. These tests use real threads and sockets.

use super::{Cluster, NODES, Node};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use std::net::{Ipv4Addr, SocketAddrV4, TcpListener};
use std::sync::Arc;
use std::time::Duration;
use tidemill_contract::names::Topics;
use tidemill_core::partition::Partitioning;
use tidemill_kafka::{ClientSettings, TopicCreation};
use tidemill_store::conformance::{Handles, Store};
use tidemill_store::logs::Logs;
use tidemill_store_kafka::{KafkaSettings, KafkaStorage};
use tokio::runtime::{Builder, Runtime};

struct SimulatedKafka {
    settings: KafkaSettings,
    brokers: Mutex<Vec<Arc<KafkaStorage>>>,
    /// A test can block the threads of its own runtime.
    runtime: Option<Runtime>,
}

impl SimulatedKafka {
    fn start() -> Self {
        let listeners = NODES.map(|_| TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap());
        let address_of = |listener: &TcpListener| {
            SocketAddrV4::new(Ipv4Addr::LOCALHOST, listener.local_addr().unwrap().port())
        };
        let addresses = listeners.each_ref().map(address_of);
        let cluster = Cluster::new(&addresses, Duration::ZERO);
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        for (id, listener) in listeners.into_iter().enumerate() {
            let node = Node { id, cluster: Arc::clone(&cluster) };
            listener.set_nonblocking(true).unwrap();
            runtime.spawn(async move { node.accept(listener.try_into().unwrap()).await });
        }
        let settings = KafkaSettings {
            client: ClientSettings::plaintext(addresses[0].to_string()),
            topics: Topics::new("test"),
            partitioning: Partitioning::new(6, 3).unwrap(),
            replication_factor: 2,
            min_in_sync_replicas: 2,
            maximum_packet_bytes: 1 << 20,
            older_format: Default::default(),
        };
        Self { settings, brokers: Mutex::default(), runtime: Some(runtime) }
    }
}

impl Drop for SimulatedKafka {
    fn drop(&mut self) {
        self.brokers.lock().clear();
        self.runtime.take().unwrap().shutdown_background();
    }
}

impl Store for SimulatedKafka {
    fn partitioning(&self) -> Partitioning {
        self.settings.partitioning
    }

    fn open(&self) -> BoxFuture<'_, Handles> {
        Box::pin(async {
            let storage = KafkaStorage::connect(self.settings.clone(), TopicCreation::Create).await.unwrap();
            self.brokers.lock().push(Arc::clone(&storage));
            Handles::of(storage).await
        })
    }

    fn restart(&self) -> BoxFuture<'_, Handles> {
        Box::pin(async {
            let brokers = std::mem::take(&mut *self.brokers.lock());
            futures::future::join_all(brokers.iter().map(|broker| broker.close())).await;
            self.open().await
        })
    }
}

tidemill_store::log_conformance!(SimulatedKafka::start());
tidemill_store::index_conformance!(SimulatedKafka::start());
