//! Reports topics that select a feature in another broker, but are ordinary topics in this one.

use super::Connection;
use tidemill_metrics::shortened;

impl Connection {
    /// `topic` is a topic name or a filter. The log lines are rate-limited.
    #[cold]
    pub(super) fn report_foreign_topic(&self, topic: &str) {
        if let Some(feature) = feature_of(tidemill_core::tenant::unprefixed(topic))
            && let Some(left_out) = self.services.metrics.access().take_line(feature)
        {
            let (client_id, topic) = (shortened(&self.registered.request.client_id), shortened(topic));
            tracing::warn!(
                client_id,
                topic,
                feature,
                left_out,
                "unsupported feature; the topic has no special effect"
            );
        }
    }
}

fn feature_of(topic: &str) -> Option<&'static str> {
    let (first, rest) = topic.strip_prefix('$')?.split_once('/')?;
    let (first, rest) = match first {
        "share" => rest.split_once('/')?.1.strip_prefix('$')?.split_once('/')?,
        "queue" => rest.strip_prefix('$')?.split_once('/')?,
        _ => (first, rest),
    };
    match first {
        "delayed" => Some("EMQX delayed publish"),
        "exclusive" => Some("EMQX exclusive subscription"),
        "CONTROL" => Some("Mosquitto control API"),
        "SYS" if rest.starts_with("broker/log/") => Some("Mosquitto log topics"),
        "SYS" => {
            let below = rest.strip_prefix("brokers/")?.split_once('/')?.1.strip_prefix("clients/")?;
            // This broker publishes its client counts one level below `clients`.
            below.contains(['/', '#']).then_some("EMQX client events")
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_features_of_other_brokers_are_reported() {
        for topic in ["$delayed/2/a", "$share/g/$SYS/brokers/+/clients/#", "$queue/$SYS/broker/log/E"] {
            assert!(feature_of(topic).is_some(), "{topic}");
        }
        for topic in ["delayed/2/a", "$aws/a", "$SYS/#", "$SYS/brokers/+/clients/connected", "$share/g/a"] {
            assert_eq!(feature_of(topic), None, "{topic}");
        }
    }
}
