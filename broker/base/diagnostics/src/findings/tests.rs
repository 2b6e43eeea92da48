use super::*;
use crate::events::{Event, EventPool, Initiator};
use tidemill_core::packet::ReasonCode;

const TAKEOVER: Initiator = Initiator::Broker(ReasonCode::SESSION_TAKEN_OVER);
const DISCONNECT: Initiator = Initiator::Client(ReasonCode::SUCCESS);

/// Closes one connection from each host, on three brokers in turn.
fn findings(by: Initiator, interval_secs: u64, hosts: &[u8]) -> Vec<(FindingKind, u64)> {
    let (pools, mut now_ms) = ([64 << 10; 3].map(EventPool::new), 0);
    for (host, pool) in hosts.iter().zip(pools.iter().cycle()) {
        now_ms += interval_secs * 1_000;
        let address = [10, 0, 0, *host].into();
        pool.record(
            "c",
            now_ms,
            1,
            Event::Closed { connection: now_ms, address, is_persistent: false, by, reason: "" },
        );
    }
    let report = |pool| Report { activity: collect_activity(pool, now_ms), observations: Vec::new() };
    let reports = pools.iter().enumerate().map(|(number, pool)| (number.to_string(), report(pool)));
    combine(reports).iter().map(|finding| (finding.kind, finding.count)).collect()
}

#[test]
fn frequent_or_alternating_takeovers_indicate_a_duplicate_client_id() {
    assert_eq!(findings(TAKEOVER, 1, &[1; 3]), [(FindingKind::DuplicateClientId, 3)]);
    assert_eq!(findings(TAKEOVER, 120, &[1, 2, 1]), [(FindingKind::DuplicateClientId, 3)]);
    assert_eq!(findings(TAKEOVER, 50, &[1; 6]), [(FindingKind::DuplicateClientId, 6)]);
}

#[test]
fn reconnects_are_summed_over_all_brokers() {
    assert_eq!(findings(Initiator::Network, 20, &[1; 9]), []);
    assert_eq!(findings(Initiator::Network, 20, &[1; 10]), [(FindingKind::ReconnectLoop, 10)]);
    assert_eq!(findings(DISCONNECT, 1, &[1; 10]), [(FindingKind::ReconnectLoop, 10)]);
}

#[test]
fn ordinary_reconnects_and_drains_are_not_findings() {
    assert_eq!(findings(TAKEOVER, 1, &[1, 2]), []);
    assert_eq!(findings(TAKEOVER, 90, &[1, 2, 3, 4, 5, 6, 7]), [], "a mobile device");
    assert_eq!(findings(DISCONNECT, 10, &[1; 40]), [], "a device that reports periodically");
    assert_eq!(findings(Initiator::Network, 60, &[1; 40]), []);
    for code in [ReasonCode::SERVER_SHUTTING_DOWN, ReasonCode::USE_ANOTHER_SERVER] {
        assert_eq!(findings(Initiator::Broker(code), 1, &[1; 40]), []);
    }
}

#[test]
fn only_the_largest_findings_of_a_type_are_returned() {
    let observe =
        |count: u64| Observation::new(FindingKind::SessionBacklog, &count.to_string(), count, String::new());
    let report = Report { activity: Vec::new(), observations: (0..100).map(observe).collect() };

    assert!(combine([("a".to_owned(), report)]).iter().map(|finding| finding.count).eq((90..100).rev()));
}
