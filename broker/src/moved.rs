//! The paths that earlier releases had for items that are in other crates. New code imports from those crates.

pub use tidemill_admin as admin;
pub use tidemill_runtime::{admission, clock, format};
pub use tidemill_server::{access, connection, listener, mailbox, metrics, registry, reload, sys, transport};
#[cfg(feature = "test-util")]
pub use tidemill_store::{index_conformance, log_conformance, retained_conformance};
pub use tidemill_streams::http;

pub mod app {
    pub use crate::assembly::{
        DataPath, Foundation, PeerWiring, Running, StartError, Wiring, check_files, start_with as start,
    };
}

pub mod cluster {
    pub use tidemill_cluster::*;
    pub use tidemill_cluster_api::*;
    #[cfg(feature = "kubernetes")]
    pub use tidemill_leases as lease;
    pub use tidemill_runtime::clock::boot_time_nanos;
}

pub mod log {
    pub use tidemill_runtime::health;
    pub use tidemill_store::*;
    #[cfg(feature = "kafka")]
    pub use tidemill_store_kafka as kafka;

    pub mod embedded {
        pub use tidemill_runtime::data_directory::{DataDirectory, LockError, ReadLockError};
        pub use tidemill_store_embedded::*;
    }
}

pub mod owner {
    pub use tidemill_cluster_api::{DeadLetterError, DeadLetters, HostSide, OwnerSide, OwnerSideExt};
    pub use tidemill_owner::*;

    pub mod stream {
        pub use tidemill_owner::stream_state as home;
        pub use tidemill_streams::owner::*;
    }
}

pub mod router {
    pub use tidemill_server::router::*;
    pub use tidemill_streams::capture::{Capture, CaptureParts, Intake, UniqueId};
}

pub mod streams {
    pub use tidemill_server::stream_service as calls;
    pub use tidemill_streams::service::*;
}
