//! The config checks of buffers, inbound routes and MQTT bridges.

use super::{MQTT, load_bridge};
use tidemill_contract::bridges::BridgeMqtt;
use tidemill_contract::streams::Catalog;
use tidemill_contract::yaml::parse_config;

const OUT: &str = "out: [{filter: a, topic: t}]";

#[track_caller]
fn assert_rejected(keys: &str, key: &str) {
    let error = load_bridge(keys).expect_err(keys);
    assert!(error.starts_with(&format!("bridges[b].{key}")) && !error.contains("secret"), "{keys}: {error}");
}

#[test]
fn a_url_has_a_scheme_a_host_and_an_optional_port() {
    for (url, expected) in [
        ("mqtt://h", ("h", 1883, false)),
        ("mqtts://hub.example/", ("hub.example", 8883, true)),
        ("mqtt://[::1]:7", ("::1", 7, false)),
    ] {
        let mqtt = BridgeMqtt { url: url.into(), ..BridgeMqtt::default() };
        assert_eq!(
            mqtt.address().map(|address| (address.host, address.port, address.is_tls)),
            Some(expected)
        );
    }
    let hosts = ["", "h:", "h:0", "h:65536", "h/path", "::1", "[h]", "[::1]7", "u:secret@h"];
    for url in
        hosts.map(|host| format!("mqtt://{host}")).into_iter().chain(["h:1883".into(), "ws://h".into()])
    {
        assert_rejected(&format!("{OUT}, mqtt: {{clientId: c, url: '{url}'}}"), "mqtt.url");
    }
}

#[test]
fn an_invalid_setting_is_rejected_with_its_key() {
    // Each entry replaces @ in the config.
    let assert_each = |config: &str, parent: &str, entries: &[&str]| {
        load_bridge(&config.replace(", @", "")).unwrap();
        for entry in entries {
            assert_rejected(
                &config.replace('@', entry),
                &format!("{parent}{}", entry.split(':').next().unwrap()),
            );
        }
    };
    assert_each(
        &format!("{OUT}, mqtt: {{url: 'mqtt://h', clientId: c, @}}"),
        "mqtt.",
        &["passwordFile: p", "username: ''", "tls: {}", "keepAlive: 19h", "inFlight: 0", "stateTopic: a/+"],
    );
    assert_each(
        &format!("{OUT}, mqtt: {{url: 'mqtts://h', clientId: c, @}}"),
        "mqtt.",
        &["tls: {keyFile: k}"],
    );
    assert_each(
        &format!("{MQTT}, {OUT}, @"),
        "",
        &["kafka: {}", "createTopics: {partitions: 1}", "exactlyOnce: {}", "buffer: {partitions: 2}"],
    );
    assert_each(
        &format!("{MQTT}, out: [{{filter: a, topic: t, @}}]"),
        "out[0].",
        &["key: k", "headers: {a: b}", "tombstones: true", "qos: 2", "allowed: [a+]"],
    );
    assert_each(
        &format!("{MQTT}, in: [{{filter: $SYS/a, topic: t, @}}]"),
        "in[0].",
        &["from: t", "retain: true", "start: latest", "expiry: 1h", "group: g", "rate: 1", "qos: 2"],
    );
    assert_each(
        &format!("kafka: {{}}, {OUT}, @"),
        "",
        &["exactlyOnce: {}", "buffer: {bytes: 1}", "buffer: {partitions: 0}"],
    );
    assert_each("kafka: {}, out: [{filter: a, topic: t, @}]", "out[0].", &["qos: 1"]);
    assert_each(
        "kafka: {}, in: [{from: c, topic: t, @}]",
        "in[0].",
        &["filter: a", "group: a/b", "expiry: 0s"],
    );
    assert_each(
        &format!("{OUT}, kafka: {{rack: r, @}}"),
        "kafka.",
        &["bootstrapServers: 'kafka://k:1'", "bootstrapServers: 'k:1,SSL://k:2'"],
    );
    load_bridge(&format!("{OUT}, kafka: {{bootstrapServers: 'PLAINTEXT://k:1'}}")).unwrap();
    assert_rejected(
        &format!("{OUT}, kafka: {{}}, buffer: {{partitions: 64}}"),
        "buffer.partitions is 64, but must be 1 to 32",
    );
    assert_rejected(OUT, "kafka");
    assert_rejected(MQTT, "out");
}

#[test]
fn an_invalid_inbound_route_is_rejected_with_its_key() {
    let kafka = "kafka: {}";
    for (target, route, key) in [
        (kafka, "topic: a", "in[0].from"),
        (kafka, "from: t, topic: a", "in[0].from"),
        (kafka, "from: own.log, topic: a", "in[0].from"),
        (kafka, "from: c, topic: a}, {from: c, topic: b", "in[1].from"),
        (kafka, "from: c, topic: 'a${key}/b'", "in[0].allowed"),
        (kafka, "from: c, topic: '$SYS/${key}'", "in[0].topic"),
        (kafka, "from: c, topic: 'a/${topic}'", "in[0].topic"),
        (kafka, "from: c, topic: a/+", "in[0].topic"),
        (MQTT, "filter: a, topic: $dead/a", "in[0].topic"),
        (MQTT, "filter: $S, topic: '${topic}YS', allowed: [$SYS]", "in[0].topic"),
        (kafka, "from: c, topic: '$S${key}', allowed: [$SYS]", "in[0].topic"),
        (MQTT, "topic: a", "in[0].filter"),
        (MQTT, "filter: $share/g/a, topic: a", "in[0].filter"),
        (MQTT, "filter: a, topic: a}, {filter: a, topic: b", "in[1].filter"),
        (MQTT, "filter: +, topic: a}, {filter: a, topic: b", "in[1].filter"),
        (MQTT, "filter: 'a/#', topic: '${rest}'", "in[0].allowed"),
        (MQTT, "filter: $SYS/a, topic: '${topic}'", "in[0].topic"),
        (MQTT, "filter: a, topic: 'a/${clientid}'", "in[0].topic"),
        (MQTT, "filter: a, topic: 'a/${key}'", "in[0].topic"),
    ] {
        assert_rejected(&format!("{target}, {OUT}, in: [{{{route}}}]"), key);
    }
}

#[test]
fn only_a_bridge_with_a_buffer_collides_with_a_stream() {
    for (target, collides) in [("kafka: {}", false), ("kafka: {}, buffer: {}", true), (MQTT, true)] {
        let text = format!(
            "kafka: {{bootstrapServers: 'k:9092'}}\nstreams: [{{name: bridge-b, filters: [s]}}]\n\
             bridges: [{{name: b, {target}, {OUT}}}]"
        );
        let error = parse_config(&text).unwrap().check().err().map(|error| error.to_string());
        assert_eq!(
            error.as_deref().and_then(|error| error.split(':').next()),
            collides.then_some("bridges[b].name")
        );
    }
}

#[test]
fn an_existing_buffer_keeps_its_partitions_and_its_key() {
    let config =
        |buffer: &str| parse_config(&format!("bridges: [{{name: b, kafka: {{}}, {buffer}}}]")).unwrap();
    let catalog = Catalog::default().changed_to(&config("buffer: {}").buffer_streams(), 1).unwrap();
    for (buffer, key) in [
        ("buffer: {bytes: 2000000, whenFull: dropOldest}", None),
        ("buffer: {partitions: 2}", Some("bridges[b].buffer.partitions")),
        ("buffer: {key: topic}", Some("bridges[b].buffer.key")),
        ("", Some("bridges[b].buffer")),
    ] {
        let error = config(buffer).bridges[0].check_against(&catalog).err().map(|error| error.to_string());
        assert_eq!(error.as_deref().and_then(|error| error.split(':').next()), key);
    }
}
