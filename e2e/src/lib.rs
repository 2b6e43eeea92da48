//! The end-to-end harness: real broker processes and pods, real Kafka, a real Kubernetes API, real MQTT clients.
//!
//! The tests need services, which `make e2e` starts: `TIDEMILL_E2E_KAFKA` names the bootstrap servers,
//! `TIDEMILL_E2E_KUBECONFIG` a kubeconfig, `TIDEMILL_E2E_KAFKA_JARS` the Kafka that a test starts for itself. A test
//! whose service is missing fails; it is never skipped.

pub mod audit;
pub mod backups;
pub mod broker;
pub mod certificates;
pub mod connection;
pub mod crash;
pub mod edits;
pub mod environment;
pub mod filters;
pub mod kafka;
pub mod kubernetes;
pub mod mosquitto;
pub mod outage;
pub mod processes;
pub mod random;
pub mod raw_client;
pub mod site;
pub mod stores;
pub mod streams;
pub mod usage;
pub mod watched;

pub use tidemill_load::wire;
pub use tidemill_testkit::{process, relay, wait};
