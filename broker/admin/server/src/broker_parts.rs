//! The parts of the local broker that queries and surveys read.

use serde_json::Value;
use std::sync::Arc;
use tidemill_auth::access::AccessControl;
use tidemill_core::member::Member;
use tidemill_core::partition::Partitioning;
use tidemill_metrics::Metrics;
use tidemill_server::registry::Registry;
use tidemill_server::router::Router;
use tidemill_streams::service::Streams;

/// Cheap to clone.
#[derive(Clone)]
pub struct BrokerParts {
    pub own: Member,
    pub partitioning: Partitioning,
    pub router: Arc<Router>,
    pub registry: Arc<Registry>,
    pub metrics: Metrics,
    pub gate: Arc<AccessControl>,
    pub streams: Arc<Streams>,
    /// Removes the values of expanded environment variables from a config document.
    pub hide_variables: fn(&mut Value),
}
