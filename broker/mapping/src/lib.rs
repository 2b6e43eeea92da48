//! Maps MQTT messages to Kafka records, without I/O. The broker and the operator use it to check bridges.

mod expect;
mod record;
mod routes;
mod template;

pub use expect::Sample;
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
