//! Tests on real components. Each directory is a step of `deploy/ci/steps.sh`, which starts the services of that step.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]
#![allow(clippy::module_inception, reason = "a test file can have the name of its step")]

use tidemill_testkit::{client, http, message};

mod standalone {
    pub(crate) mod standalone_backups;
    mod standalone_bench;
    pub(crate) mod standalone_cli;
    mod standalone_crash;
    mod standalone_fuzz;
    mod standalone_sessions;
    mod standalone_stream_waits;
}

mod interop {
    mod interop;
    mod interop_bridges;
    pub(crate) mod interop_bursts;
    mod interop_console;
    pub(crate) mod interop_listeners;
    mod interop_terminal;
    mod interop_webhooks;
    pub(crate) mod mosquitto_differential;
    pub(crate) mod rumqttd_differential;
    mod rumqttd_router;
    mod standalone;
    mod standalone_dead_clients;
    mod standalone_full_disk;
    mod standalone_memory_limit;
}

mod archives {
    pub(crate) mod archives;
}

mod kafka {
    mod kafka_administrators;
    mod kafka_appends;
    pub(crate) mod kafka_bridges;
    mod kafka_cluster;
    mod kafka_crash;
    mod kafka_index;
    mod kafka_losses;
    mod kafka_outages;
    mod kafka_producer;
    mod kafka_reads;
    mod kafka_requests;
    mod kafka_retained;
    mod kafka_security;
    mod kafka_state;
    mod kafka_topics;
    mod log_kafka;
    mod operator_kafka;
}

mod processes {
    mod api_server_rules;
    mod leases;
    mod processes_admin;
    mod processes_backups;
    pub(crate) mod processes_bans;
    mod processes_bridge_inbound;
    mod processes_bridges;
    pub(crate) mod processes_buffers;
    mod processes_bursts;
    pub(crate) mod processes_clock;
    mod processes_crash;
    mod processes_drain;
    mod processes_explain;
    mod processes_handover;
    mod processes_installations;
    mod processes_interop;
    mod processes_new_sessions;
    mod processes_outages;
    mod processes_races;
    mod processes_reach;
    mod processes_routes;
    mod processes_streams;
    mod processes_tenants;
    mod processes_tracing;
    pub(crate) mod released_kafka;
    mod three_processes;
}

mod stores {
    pub(crate) mod released_stores;
    mod store_backups;
    pub(crate) mod store_brokers;
    pub(crate) mod store_hbase;
    mod store_operations;
    pub(crate) mod store_postgres;
    pub(crate) mod store_valkey;
}

mod kubernetes {
    mod pods;
    mod pods_access;
    mod pods_admin;
    mod pods_backups;
    mod pods_maintenance;
    mod pods_names;
    pub(crate) mod pods_rollouts;
    mod pods_samples;
    mod pods_secured;
}

/// The steps that only `make soak` runs.
mod soak {
    mod bridges {
        mod long_bridges;
    }

    mod chains {
        mod fault_chains;
    }

    mod nodes {
        mod pods_outages;
    }

    mod released {
        mod upgrade;
    }

    mod store_faults {
        mod long_kafka_leaders;
        mod long_store_faults;
        mod long_store_hbase;
        mod long_store_kafka;
        mod long_store_postgres;
        mod long_store_valkey;
    }

    mod store_pods {
        mod pods_stores;
    }

    mod upgrades {
        mod pods_upgrades;
    }
}
