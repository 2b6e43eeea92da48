use super::*;
use proptest::prelude::*;
use std::net::IpAddr;

const POOL_BYTES: usize = 64 << 10;

fn address(host: u64) -> IpAddr {
    IpAddr::V4((host as u32).into())
}

fn connected(address: IpAddr) -> Event<&'static str> {
    Event::Connected {
        connection: 1,
        address,
        listener: "mqtt",
        user: None,
        is_persistent: false,
        clean_start: true,
        session_present: false,
    }
}

fn closed(address: IpAddr) -> Event<&'static str> {
    Event::Closed { connection: 1, address, is_persistent: false, by: Initiator::Network, reason: "lost" }
}

fn rejected(address: IpAddr) -> Event<&'static str> {
    Event::Rejected { address, listener: "mqtt", code: None, reason: "wrong password" }
}

fn dropped(topic: &str) -> Event<&str> {
    Event::Dropped { topic: Some(topic), cause: "expired", reason: "the message expired" }
}

fn counts(pool: &EventPool, client_id: &str) -> Vec<u64> {
    pool.read(client_id).entries.iter().map(|entry| entry.count).collect()
}

#[test]
fn repeats_are_merged_unless_their_order_matters() {
    let pool = EventPool::new(POOL_BYTES);
    let subscribed = Event::Subscribed { filter: "a", qos: 1, no_local: false };
    let changes = [subscribed, subscribed, Event::Unsubscribed { filter: "a" }, subscribed];
    let drops = [dropped("a"), dropped("b"), dropped("a"), closed(address(1)), dropped("a")];
    for (now_ms, event) in (0..).zip(changes.into_iter().chain(drops)) {
        pool.record("c", now_ms, 1, event);
    }

    assert_eq!(counts(&pool, "c"), [2, 1, 1, 2, 1, 1, 1]);
    let merged = &pool.read("c").entries[3];
    assert_eq!((merged.first_ms, merged.last_ms), (4, 6));
}

#[test]
fn drops_and_rejections_do_not_evict_connection_events() {
    let pool = EventPool::new(POOL_BYTES);
    pool.record("c", 0, 1, connected(address(1)));
    for now_ms in 1..=1_000 {
        pool.record("c", now_ms, 1, dropped(&now_ms.to_string()));
        pool.record("c", now_ms, 1, rejected(address(now_ms)));
    }

    let recorded = pool.read("c");
    assert_eq!((recorded.entries[0].event.kind(), recorded.entries.len()), (EventKind::Connected, 33));
    assert_eq!((recorded.complete_since_ms, recorded.connections_complete_since_ms), (985, 0));
}

#[test]
fn random_client_ids_do_not_evict_other_clients_even_at_the_same_address() {
    let in_one_network = |host: u64| IpAddr::V6(((1 << 100) + u128::from(host)).into());
    for noisy_address in [(|_| address(1)) as fn(u64) -> IpAddr, in_one_network] {
        let pool = EventPool::new(POOL_BYTES);
        pool.record("online", 0, 1, connected(address(1)));
        pool.record("offline", 0, 1, connected(address(1)));
        pool.record("offline", 60_000, 1, closed(address(1)));
        pool.record("rejected", 0, 1, rejected(address(2)));
        for now_ms in 60_000..62_000 {
            for event in [rejected, connected, closed] {
                pool.record(&now_ms.to_string(), now_ms, 1, event(noisy_address(now_ms)));
            }
        }

        for (client_id, entries) in
            [("online", 1), ("offline", 2), ("rejected", 1), ("60000", 0), ("61999", 3)]
        {
            assert_eq!(counts(&pool, client_id).len(), entries, "{client_id}");
        }
        assert_eq!(pool.read("online").complete_since_ms, 0);
    }
}

#[test]
fn a_noisy_client_takes_only_its_share_of_a_full_pool() {
    let pool = EventPool::new(POOL_BYTES);
    let kept =
        || (0..1_000).filter(|host| !counts(&pool, &format!("c{host}")).is_empty()).collect::<Vec<usize>>();
    (0..1_000).for_each(|host| pool.record(&format!("c{host}"), host, 1, connected(address(host))));
    let before = kept();
    assert_eq!(before[0] + before.len(), 1_000, "the oldest clients are evicted");

    (1_000..5_000).for_each(|now_ms| pool.record(&now_ms.to_string(), now_ms, 1, rejected(address(0))));

    assert!(kept().len() + 1 >= before.len() * 15 / 16);
}

#[test]
fn long_names_are_truncated_and_long_client_ids_stay_separate() {
    let (pool, long) = (EventPool::new(POOL_BYTES), "€".repeat(20_000));
    pool.record(&format!("{long}a"), 0, 1, dropped(&long));

    let document = pool.read(&format!("{long}a")).entries[0].document("broker-0");
    assert_eq!(document.topic, Some("€".repeat(85) + "…"));
    assert!(counts(&pool, &format!("{long}b")).is_empty());
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn the_size_is_limited_and_no_event_is_missing_from_the_complete_period(
        steps in prop::collection::vec((0..6_u8, 0..12_u8, 0..40_u64), 1..800),
        capacity in 1_000..40_000_usize,
    ) {
        let (pool, mut all) = (EventPool::new(capacity), Vec::new());
        for (now_ms, (client, kind, value)) in (0_u64..).step_by(300).zip(steps) {
            let topic = "t".repeat(value as usize);
            let event = match kind {
                0 => rejected(address(value)),
                1..3 => connected(address(value % 3)),
                3..5 => closed(address(value % 3)),
                _ => dropped(&topic),
            };
            pool.record(&client.to_string(), now_ms, 1, event);
            all.push((client, now_ms, event.map(Box::<str>::from)));
            let bytes: usize = pool.shards[0].lock().histories().map(|history| history.bytes).sum();
            prop_assert!(bytes <= capacity);
        }

        let recorded: Vec<_> = (0..6).map(|client| pool.read(&client.to_string())).collect();
        for (client, time_ms, event) in all.iter().filter(|(_, _, event)| event.kind() != EventKind::Rejected) {
            let recorded = &recorded[usize::from(*client)];
            let is_drop = event.kind() == EventKind::Dropped;
            let since_ms = if is_drop { recorded.complete_since_ms } else { recorded.connections_complete_since_ms };
            let covers = |entry: &Entry| entry.event == *event && (entry.first_ms..=entry.last_ms).contains(time_ms);
            prop_assert!(*time_ms < since_ms || recorded.entries.iter().any(covers));
        }
    }
}
