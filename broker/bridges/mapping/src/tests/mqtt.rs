//! The routes of MQTT bridges, and the hop count.

use super::{MQTT, load_bridge};
use crate::hops::HOPS;
use crate::{Source, Unmappable};
use std::sync::Arc;
use tidemill_contract::bridges::SampleMessage;
use tidemill_core::message::Message;
use tidemill_core::packet::QoS;
use tidemill_core::topic::{TopicFilter, TopicName};

#[test]
fn a_route_limits_the_qos_and_keeps_the_retain_flag() {
    for (maximum, qos, expected) in
        [(1, QoS::ExactlyOnce, 1), (1, QoS::AtMostOnce, 0), (0, QoS::AtLeastOnce, 0)]
    {
        let route = format!("[{{filter: a, topic: b, qos: {maximum}}}]");
        let mapping = load_bridge(&format!("{MQTT}, out: {route}, in: {route}")).unwrap();
        let original =
            Arc::new(Message { qos, retain: true, ..Message::clearing(TopicName::parse("a").unwrap(), 0) });
        for route in [&mapping.to_mqtt[0], &mapping.from_mqtt[0]] {
            let message = route.map(&Source::new(&original, None, None)).unwrap();
            assert_eq!((message.topic.as_str(), message.qos as u8, message.retain), ("b", expected, true));
        }
    }
}

#[test]
fn the_hop_count_rises_until_the_message_is_a_dead_letter() {
    let kafka = "kafka: {}";
    for (target, topic, client_id, before, after) in [
        (MQTT, "a", "c", None, Ok("1")),
        (MQTT, "a", "c", Some("-1"), Ok("1")),
        (MQTT, "a", "c", Some("7"), Ok("8")),
        (MQTT, "a", "c", Some("8"), Err(Unmappable::Loop)),
        (MQTT, "a", "c", Some("18446744073709551615"), Err(Unmappable::Loop)),
        (MQTT, "$dead/a", "c", Some("8"), Ok("9")),
        (MQTT, "$dead/a", "c", Some("9"), Err(Unmappable::Loop)),
        (kafka, "a", "c", None, Ok("")),
        (kafka, "a", "$bridge/x", None, Ok("1")),
        (kafka, "a", "c", Some("1"), Ok("2")),
        (kafka, "a", "c", Some("8"), Err(Unmappable::Loop)),
    ] {
        let mapping = load_bridge(&format!("{target}, out: [{{filter: {topic}, topic: t}}]")).unwrap();
        let properties = before.map(|count| (HOPS.into(), count.into())).into_iter().collect();
        let sample = SampleMessage {
            topic: topic.into(),
            client_id: Some(client_id.into()),
            properties,
            ..SampleMessage::default()
        };
        let counts = mapping.try_outbound(sample).unwrap().unwrap().outcome.map(|outcome| {
            outcome.headers().into_iter().filter(|(name, _)| name == HOPS).map(|(_, count)| count).collect()
        });
        assert_eq!(counts, after.map(String::from), "{target} {topic} {before:?}");
    }
}

#[test]
fn may_produce_compares_the_results_with_a_filter() {
    for (from, template, filter, expected) in [
        ("a/#", "site/${topic}", "site/a", true),
        ("a/#", "site/${topic}", "site/cmd/#", false),
        ("a/+", "x/${level:2}/up", "x/+/down", false),
        ("a/#", "${topic}-copy", "a-copy", true),
        ("#", "${topic}", "$SYS/#", false),
        ("$dead/+", "${level:1}/${level:2}", "$dead/#", true),
    ] {
        let mapping =
            load_bridge(&format!("{MQTT}, out: [{{filter: '{from}', topic: '{template}'}}]")).unwrap();
        assert_eq!(
            mapping.to_mqtt[0].may_produce(&TopicFilter::parse(filter).unwrap()),
            expected,
            "{template}"
        );
    }
}
