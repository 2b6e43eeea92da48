//! Tests on real components. `deploy/ci/steps.sh` runs each module separately, with the services that it needs.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

#[path = "../../../broker/tests/fixture/client.rs"]
mod client;
#[path = "../../../broker/tests/fixture/http.rs"]
mod http;
#[path = "../../../broker/tests/fixture/message.rs"]
mod message;

mod api_server_rules;
mod archives;
mod fault_chains;
mod interop;
mod interop_bridges;
mod interop_listeners;
mod kafka_administrators;
mod kafka_appends;
mod kafka_bridges;
mod kafka_cluster;
mod kafka_crash;
mod kafka_index;
mod kafka_losses;
mod kafka_outages;
mod kafka_reads;
mod kafka_retained;
mod kafka_security;
mod kafka_state;
mod kafka_topics;
mod leases;
mod log_kafka;
mod long_bridges;
mod long_store_faults;
mod long_store_hbase;
mod long_store_postgres;
mod long_store_valkey;
mod operator_kafka;
mod pods;
mod pods_access;
mod pods_admin;
mod pods_maintenance;
mod pods_names;
mod pods_outages;
mod pods_rollouts;
mod pods_samples;
mod pods_secured;
mod pods_stores;
mod pods_upgrades;
mod processes_admin;
mod processes_bridge_inbound;
mod processes_bridges;
mod processes_buffers;
mod processes_clock;
mod processes_crash;
mod processes_drain;
mod processes_handover;
mod processes_interop;
mod processes_outages;
mod processes_races;
mod processes_reach;
mod processes_routes;
mod processes_streams;
mod released_kafka;
mod rumqttd_differential;
mod rumqttd_router;
mod standalone;
mod standalone_crash;
mod standalone_full_disk;
mod standalone_fuzz;
mod standalone_sessions;
mod standalone_stream_waits;
mod store_brokers;
mod store_hbase;
mod store_postgres;
mod store_valkey;
mod three_processes;
mod upgrade;
