//! The frame that pauses publishers.

pub use super::generated::Pause;

use super::WireError;
use std::time::Duration;
use tidemill_cluster_api::flow;
use tidemill_core::topic::TopicFilter;

impl From<&flow::Pause> for Pause {
    fn from(pause: &flow::Pause) -> Self {
        Self {
            id: pause.id,
            time_ms: pause.time.as_millis().try_into().unwrap_or(u32::MAX),
            subscriber: pause.subscriber.to_string(),
            filters: pause.filters.iter().map(|filter| filter.as_str().to_owned()).collect(),
        }
    }
}

impl TryFrom<Pause> for flow::Pause {
    type Error = WireError;

    fn try_from(Pause { id, time_ms, subscriber, filters }: Pause) -> Result<Self, WireError> {
        let filters: Result<_, _> = filters.into_iter().map(TopicFilter::parse).collect();
        let filters = filters.map_err(|error| WireError::Topic { field: "filters", error })?;
        Ok(Self { id, time: Duration::from_millis(time_ms.into()), subscriber: subscriber.into(), filters })
    }
}
