//! Clients that wait with a filter.

use super::call::{Page, Query};
use super::field::Field;
use super::fixture::{RULES, Random, State, at, logged, reading, record, taking};
use super::key::Part;
use super::partition::StreamPartition;
use super::rules::Rules;
use super::token::Start;
use super::wake::{KEYS_MAX, WakeHistory, WakeKey};
use crate::partition::Offset;
use crate::topic::TopicFilter;

fn start(rules: Rules) -> StreamPartition {
    State::default().load(0, rules, 0)
}

fn filtered(filter: &str, query: Query) -> Query {
    Query { filter: Some(TopicFilter::parse(filter).unwrap()), ..query }
}

fn key(filter: &str) -> WakeKey {
    WakeKey::filter(&TopicFilter::parse(filter).unwrap())
}

fn append(partition: &mut StreamPartition, topic: &str) -> Offset {
    let offset = partition.folded();
    partition.handle_record(logged(offset, offset + 1, &record(offset, topic, "1"))).unwrap();
    offset
}

/// Fails if the read needs a closed block.
fn receive(partition: &mut StreamPartition, query: &mut Query) -> Page {
    let draft = partition.draft(query, &|_| None).unwrap();
    assert_eq!(draft.lacks, None);
    let (mut page, _) = partition.accept(draft);
    partition.prepare_wait(query, &mut page);
    assert!(!page.is_repositioned);
    query.start = Start::At(page.position);
    page
}

fn offsets(page: &Page) -> Vec<Offset> {
    page.offers.iter().map(|offer| offer.entry.offset).collect()
}

fn reader_and_consumer(filter: &str) -> [Query; 2] {
    [filtered(filter, reading(Start::Earliest, 3)), filtered(filter, taking(filter, 3))]
}

#[test]
fn a_message_wakes_and_stores_one_of_20_000_consumers_after_a_restart() {
    let rules = Rules { consumers_max: 20_000, ..RULES };
    let (mut partition, mut state) = (start(rules), State::default());
    let phone = |number: usize| filtered(&format!("t/{number}/#"), taking(&number.to_string(), 9));
    for number in 0..rules.consumers_max {
        receive(&mut partition, &mut phone(number));
    }
    state.store(&mut partition);
    partition = state.load(0, rules, 0);

    append(&mut partition, "t/19999/a");
    partition.handle_tick();

    assert_eq!(partition.poll_woken(), [key("t/19999/#")].into());
    assert_eq!(offsets(&receive(&mut partition, &mut phone(19_999))), [0]);
    let parts: Vec<_> = partition.poll_writes().into_iter().map(|(part, _)| part).collect();
    assert_eq!(parts, [Part::Head, Part::Block(0), Part::Consumer("19999".into()), Part::Filter(19_999)]);
}

#[test]
fn unrelated_messages_are_neither_scanned_nor_missed_after_a_restart() {
    for retention_bytes in [u64::MAX, 200] {
        let (mut partition, mut state) =
            (start(Rules { block_bytes: 1, retention_bytes, ..RULES }), State::default());
        let mut clients = reader_and_consumer("+/ann");
        for client in &mut clients {
            receive(&mut partition, client);
        }
        for _ in 0..100 {
            append(&mut partition, "t/bob");
        }
        partition.handle_tick();
        assert_eq!(partition.seam() > 0, retention_bytes == 200);
        assert!(partition.poll_woken().is_empty());
        state.store(&mut partition);
        partition = state.load(0, RULES, 0);

        append(&mut partition, "t/ann");

        for client in &mut clients {
            let page = receive(&mut partition, client);
            assert_eq!((offsets(&page), page.missed_until_ms), (vec![100], None));
        }
    }
}

#[test]
fn a_deleted_matching_message_and_a_lost_record_are_reported_as_missed() {
    for is_lost in [false, true] {
        let mut partition = start(Rules { block_bytes: 1, retention_bytes: 0, ..RULES });
        let mut clients = reader_and_consumer("t/ann");
        for client in &mut clients {
            receive(&mut partition, client);
        }
        append(&mut partition, "t/bob");
        if is_lost {
            partition.handle_end(2);
            partition.accept_gap(1..2, 2);
        } else {
            append(&mut partition, "t/ann");
        }
        append(&mut partition, "t/bob");
        partition.handle_tick();

        assert!(partition.poll_woken().contains(&key("t/ann")));
        for client in &mut clients {
            assert_eq!(receive(&mut partition, client).missed_until_ms, Some(3));
        }
    }
}

#[test]
fn clients_that_read_only_when_woken_receive_every_matching_message() {
    for seed in 0..30 {
        let (mut random, mut partition) = (Random(seed), start(Rules { consumers_max: 9, ..RULES }));
        let queries = ["a/a", "a/+", "+/b", "#", "$c/#"].into_iter().flat_map(reader_and_consumer);
        let mut clients: Vec<_> = queries.map(|query| (query, false, Vec::new())).collect();
        for _ in 0..300 {
            let topic = random.of(&["a/a", "a/b", "b/b", "$c/b", "d", "d"]);
            let (offset, woken) = (append(&mut partition, topic), partition.poll_woken());
            let message = record(0, topic, "1").message;
            for (index, (query, is_waiting, unread)) in clients.iter_mut().enumerate() {
                let filter = query.filter.as_ref().unwrap();
                unread.extend(filter.matches(&message.topic).then_some(offset));
                *is_waiting &= !woken.contains(&WakeKey::filter(filter));
                if !*is_waiting && random.below(1 + index % 3 * 9) == 0 {
                    let page = receive(&mut partition, query);
                    assert_eq!(
                        offsets(&page),
                        Vec::from_iter(unread.drain(..unread.len().min(3))),
                        "seed {seed}"
                    );
                    *is_waiting = !page.has_more;
                }
                assert_eq!(unread.first().filter(|_| *is_waiting), None, "seed {seed}");
            }
        }
    }
}

#[test]
fn every_message_wakes_only_the_filters_that_do_not_fit_in_the_index() {
    let (mut partition, long) = (start(RULES), "x".repeat(1_025));
    for filter in [&long, "a", "b", "c", "d", "e", "f"] {
        receive(&mut partition, &mut filtered(filter, reading(Start::Latest, 1)));
    }
    append(&mut partition, "t");
    assert_eq!(partition.poll_woken(), [key(&long), key("f")].into());

    partition.handle_time(at(21 * 60_000));
    partition.handle_tick();
    assert_eq!(partition.poll_woken(), ["a", "b", "c", "d", "e"].map(key).into());
    receive(&mut partition, &mut filtered("f", reading(Start::Latest, 1)));
    append(&mut partition, "t");
    assert!(partition.poll_woken().is_empty());
}

#[test]
fn a_waiting_consumer_reads_again_before_a_shorter_expiry_applies() {
    let mut partition = start(RULES);
    assert_eq!(receive(&mut partition, &mut taking("c", 1)).due_in_ms, Some(600_000));
    partition.handle_time(at(500_000));

    partition.set_rules(Rules { consumer_expiry_ms: 8_000, ..RULES });
    partition.handle_tick();

    assert_eq!(partition.poll_woken(), [WakeKey::ALL].into());
    assert_eq!(receive(&mut partition, &mut taking("c", 1)).due_in_ms, Some(2_000));
}

#[test]
fn the_encoding_of_the_index_is_fixed() {
    let (mut partition, mut state) = (State::default().load(0, RULES, 0), State::default());
    let mut query = filtered("t", reading(Start::Earliest, 9));
    receive(&mut partition, &mut query);
    for topic in ["u", "u", "t"] {
        append(&mut partition, topic);
    }
    receive(&mut partition, &mut query);

    state.store(&mut partition);

    assert_eq!(Part::Filter(5).to_bytes()[1..], [20, 5]);
    assert_eq!(state.0[&Part::Filter(0)][1..], [1, b't', 1, 0, 2, 2, 1, 3]);
}

#[test]
fn the_history_reports_keys_only_if_it_has_all_of_them() {
    let mut history = WakeHistory::new(10);
    history.push([WakeKey::UNFILTERED, WakeKey(5)]);
    history.push([WakeKey(6)]);
    assert_eq!(history.after(10), Some(vec![WakeKey(6), WakeKey(5), WakeKey::UNFILTERED]));
    assert_eq!(history.after(11), Some(vec![WakeKey(6)]));
    assert_eq!([9, 12, 13].map(|version| history.after(version)), [None, Some(Vec::new()), None]);

    history.push(vec![WakeKey(7); KEYS_MAX - 1]);
    assert_eq!([10, 11].map(|version| history.after(version).map(|keys| keys.len())), [None, Some(KEYS_MAX)]);

    history.push([WakeKey::ALL]);
    assert_eq!([13, 14].map(|version| history.after(version)), [None, Some(Vec::new())]);
}
