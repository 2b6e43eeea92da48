use super::*;
use proptest::prelude::*;
use std::collections::BTreeMap;
use tidemill_core::topic::TopicName;

const SMALLEST: u32 = 1 << 16;

fn message(topic: &str, payload: &str, time_ms: u64) -> Message {
    let empty = Message::clearing(TopicName::parse(topic).unwrap(), time_ms);
    Message { payload: payload.to_owned().into(), publisher: "sensor".into(), retain: false, ..empty }
}

fn publish(messages: &Messages, message: &Message) -> MessageKey {
    let key = messages.key(message);
    messages.record_publish(&key, message, Routing::default());
    key
}

proptest! {
    #[test]
    fn a_record_is_the_latest_or_its_absence_is_declared(topics in proptest::collection::vec(0..40_u8, 1..120)) {
        let (messages, mut model) = (Messages::new(8 << 10), BTreeMap::new());
        for (time_ms, topic) in (1..).zip(topics) {
            model.insert(topic, publish(&messages, &message(&topic.to_string(), "", time_ms)).id);
        }
        for (topic, id) in model {
            let found = messages.last_publish(&topic.to_string());
            match found.record {
                Some(record) => prop_assert_eq!(record.id, id),
                None => prop_assert!(id.publish_time_ms < found.complete_since_ms),
            }
        }
    }
}

#[test]
fn a_busy_topic_and_denied_publishes_evict_no_quiet_topic() {
    let messages = Messages::new(SMALLEST);
    messages.start(5);
    let quiet = publish(&messages, &message("quiet", "", 10));

    for time_ms in 11..5_000 {
        publish(&messages, &message("busy", "", time_ms));
        messages.record_denial(&time_ms.to_string(), "sensor", "acl:3", time_ms);
    }

    assert_eq!(messages.last_publish("quiet").record.unwrap().id, quiet.id);
    assert_eq!(messages.last_publish("unused"), Lookup { record: None, complete_since_ms: 5 });
    assert_eq!(messages.last_rejection("4999").record.unwrap().cause, RejectionCause::Denied("acl:3".into()));
    let busiest = messages.topics_without_receivers(0, 1);
    assert_eq!((busiest.len(), &*busiest[0].name, busiest[0].count), (1, "busy", 4_989));
}

#[test]
fn client_events_and_dead_letters_of_bridges_need_no_receivers() {
    let messages = Messages::new(SMALLEST);
    for topic in ["$events/clients/pump/connected", "$dead/bridge/backend", "$dead/pump"] {
        publish(&messages, &message(topic, "", 10));
    }

    let topics = messages.topics_without_receivers(0, 10);
    assert_eq!(topics.iter().map(|topic| &*topic.name).collect::<Vec<_>>(), ["$dead/pump"]);
}

#[test]
fn the_tables_have_the_documented_capacity() {
    let messages = Messages::new(SMALLEST);
    for time_ms in 1..10_000 {
        let key = publish(&messages, &message(&time_ms.to_string(), "", time_ms));
        messages.record_denial(&time_ms.to_string(), "sensor", "acl:3", time_ms);
        messages.record_delivery(
            messages.client_key("app"),
            key.topic,
            &Delivery { id: key.id, ..Delivery::default() },
        );
    }

    let counts =
        (messages.topics().count(), messages.rejections.iter().count(), messages.deliveries.iter().count());
    assert_eq!(counts, (160, 8, 472));
    assert!(messages.topics().all(|topic| topic.count == 1 && topic.name == topic.last_ms.to_string()));
}

#[test]
fn publishes_in_one_millisecond_have_different_ids_or_are_marked() {
    let messages = Messages::new(SMALLEST);
    let last = |payload, time_ms| {
        publish(&messages, &message("t", payload, time_ms));
        messages.last_publish("t").record.unwrap()
    };

    let (first, second) = (last("1", 1), last("2", 1));
    assert!(first.id != second.id && !first.is_ambiguous && !second.is_ambiguous);
    assert!(last("2", 1).is_ambiguous);
    assert!(!last("the same start, 1, and the same end", 2).is_ambiguous);
    last("other", 2);
    assert!(last("the same start, 2, and the same end", 2).is_ambiguous);
    assert_eq!(last("routed late", 1).id.publish_time_ms, 2);
}

#[test]
fn a_store_failure_applies_only_to_its_own_publish() {
    let messages = Messages::new(SMALLEST);
    let has_failed = || messages.last_publish("t").record.unwrap().has_store_failed;
    let first = publish(&messages, &message("t", "1", 1));
    messages.record_store_failure(&first);
    assert!(has_failed());

    publish(&messages, &message("t", "2", 1));
    messages.record_store_failure(&first);
    assert!(!has_failed());
}

#[test]
fn long_names_are_truncated_at_a_character_and_remain_distinct() {
    let (messages, long) = (Messages::new(SMALLEST), "€".repeat(20_000));
    publish(&messages, &Message { publisher: long.as_str().into(), ..message(&long, "", 1) });

    let topic = messages.topics().next().unwrap();
    assert_eq!(
        (topic.name, topic.is_truncated, topic.publisher),
        ("€".repeat(42) + "…", true, "€".repeat(18) + "…")
    );
    assert!(messages.last_publish(&long).record.is_some());
    assert!(messages.last_publish(&(long + "x")).record.is_none());
}
