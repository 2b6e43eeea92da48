//! Maps the messages and records of bridges, without I/O. The broker and the operator use it to check bridges.

mod expect;
mod hops;
mod inbound;
mod mqtt_route;
mod mqtt_topic;
mod record;
mod routes;
mod template;
mod tenancy;

pub use expect::{Outcome, Trial};
pub use inbound::{InboundRecord, Mapped, RecordRoute};
pub use mqtt_route::MqttRoute;
pub use mqtt_topic::{filters_overlap, is_mqtt_string};
pub use record::{KafkaRecord, Source};
pub use routes::{Mapping, MappingError, Route};
pub use template::Unmappable;

use tidemill_contract::bridges::Bridge;

/// Parses the templates of all bridges, and runs their `expect` cases.
///
/// # Errors
///
/// The first invalid template or failing case.
pub fn check(bridges: &[Bridge]) -> Result<(), MappingError> {
    bridges.iter().try_for_each(|bridge| expect::run(bridge, &Mapping::compile(bridge)?))
}

#[cfg(test)]
mod tests;
