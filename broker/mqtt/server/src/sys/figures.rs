//! The figures of one broker, and their topics and payloads.

use super::load::Loads;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use tidemill_metrics::Totals;

/// Payloads by topic.
pub(super) type Payloads = BTreeMap<String, String>;

/// Figures by the last levels of their topics. Brokers send them to each other as JSON.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct Figures {
    /// What makes no sense as a sum over brokers.
    texts: BTreeMap<String, String>,
    counts: BTreeMap<String, u64>,
    loads: BTreeMap<String, f64>,
}

impl Figures {
    /// A figure that this broker does not know is left out.
    pub(super) fn new(totals: &Totals, loads: &Loads, uptime_secs: u64) -> Self {
        let texts = [
            ("version", format!("tidemill version {}", env!("CARGO_PKG_VERSION"))),
            ("uptime", format!("{uptime_secs} seconds")),
            ("clients/maximum", totals.connections_peak.to_string()),
            ("retained messages/count", totals.retained.to_string()),
        ];
        let loads = loads.iter().map(|(name, minutes, load)| (format!("load/{name}/{minutes}min"), load));
        Self {
            texts: texts.map(|(name, text)| (name.to_owned(), text)).into(),
            counts: build_counts(totals),
            loads: loads.collect(),
        }
    }

    /// Adds the counts and loads of another broker.
    pub(super) fn add(&mut self, other: &Self) {
        for (name, count) in &other.counts {
            let sum = self.counts.entry(name.clone()).or_default();
            *sum = sum.saturating_add(*count);
        }
        for (name, load) in &other.loads {
            *self.loads.entry(name.clone()).or_default() += load;
        }
    }

    /// Every figure under its topic below `root`.
    pub(super) fn payloads(&self, root: &str) -> Payloads {
        let texts = self.texts.iter().map(|(name, text)| (name, text.clone()));
        let counts = self.counts.iter().map(|(name, count)| (name, count.to_string()));
        let loads = self.loads.iter().map(|(name, load)| (name, format!("{load:.2}")));
        texts.chain(counts).chain(loads).map(|(name, text)| (format!("{root}/{name}"), text)).collect()
    }
}

fn build_counts(totals: &Totals) -> BTreeMap<String, u64> {
    let mut counts = vec![
        ("clients/connected", totals.connections),
        ("bytes/received", totals.bytes_received),
        ("bytes/sent", totals.bytes_sent),
        ("messages/received", totals.packets_received),
        ("messages/sent", totals.packets_sent),
        ("publish/messages/received", totals.messages_received),
        ("publish/messages/sent", totals.messages_sent),
        ("publish/messages/dropped", totals.messages_dropped),
        ("publish/bytes/received", totals.payload_bytes_received),
        ("publish/bytes/sent", totals.payload_bytes_sent),
        ("subscriptions/count", totals.subscriptions),
    ];
    if let Some(sessions) = totals.sessions {
        // Read one after the other, so the difference may be below 0 for a moment.
        let disconnected = sessions.all.saturating_sub(sessions.attached);
        counts.extend([
            ("clients/disconnected", disconnected),
            ("clients/total", totals.connections + disconnected),
            ("clients/expired", sessions.expired),
        ]);
    }
    counts.into_iter().map(|(name, count)| (name.to_owned(), count)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidemill_metrics::SessionTotals;

    #[test]
    fn clients_that_are_away_count_beside_those_that_are_here() {
        let sessions = Some(SessionTotals { all: 7, attached: 3, expired: 2 });
        let totals = Totals { connections: 5, sessions, ..Totals::default() };

        let values = Figures::new(&totals, &Loads::default(), 61).payloads("$SYS/broker");

        let value = |name: &str| values[&format!("$SYS/broker/{name}")].as_str();
        assert_eq!(value("clients/connected"), "5");
        assert_eq!(value("clients/disconnected"), "4");
        assert_eq!(value("clients/total"), "9");
        assert_eq!(value("clients/expired"), "2");
        assert_eq!(value("uptime"), "61 seconds");
        assert_eq!(value("load/publish/sent/15min"), "0.00");
    }

    #[test]
    fn what_is_not_known_has_no_topic() {
        let values = Figures::new(&Totals::default(), &Loads::default(), 0).payloads("$SYS/broker");

        assert!(!values.contains_key("$SYS/broker/clients/total"));
        assert!(values.contains_key("$SYS/broker/clients/connected"));
    }
}
