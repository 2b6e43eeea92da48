//! Records of clients and messages in bounded memory, and their admin API documents.

pub mod documents;
pub mod drops;
pub mod events;
pub mod findings;
pub mod incidents;
pub mod messages;
pub mod spans;
pub mod traces;

use tidemill_contract::config::Config;

/// All records of one broker.
#[derive(Debug)]
pub struct Diagnostics {
    pub messages: messages::Messages,
    pub drops: drops::Drops,
    pub incidents: incidents::Incidents,
    pub events: events::EventPool,
    pub traces: traces::Traces,
}

impl Diagnostics {
    #[must_use]
    pub fn new(config: &Config) -> Self {
        Self {
            messages: messages::Messages::new(config.diagnostics.message_bytes),
            drops: drops::Drops::default(),
            incidents: incidents::Incidents::default(),
            traces: traces::Traces::new(config),
            events: events::EventPool::new(config.diagnostics.event_bytes as usize),
        }
    }
}
