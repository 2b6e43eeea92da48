//! The expected topics and QoS levels follow the behavior of Mosquitto 2.0.11.

use super::{assert_notes, run_import};
use serde_json::json;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use tidemill_contract::bridges::{Bridge, SampleMessage, SampleRecord};
use tidemill_contract::yaml::parse_config;
use tidemill_mapping::{Mapping, Outcome};

const CONF: &str = include_str!("../files/mosquitto.conf");
const BLOCK: &str = "connection b\naddress h\nnotifications false\n";

/// Also asserts that the report is a valid config.
fn convert_into(directory: &Path, text: &str) -> Result<(Vec<Bridge>, String), String> {
    let report = run_import(directory, "mosquitto --hostname edge", text.as_bytes())?;
    let config = parse_config(&report).unwrap();
    config.check().unwrap();
    tidemill_mapping::check(&config.bridges).unwrap();
    Ok((config.bridges, report))
}

fn convert(text: &str) -> Result<(Vec<Bridge>, String), String> {
    convert_into(tempfile::tempdir().unwrap().path(), text)
}

#[test]
fn options_and_defaults_are_converted_and_differences_are_listed() {
    let directory = tempfile::tempdir().unwrap();
    let (bridges, report) = convert_into(directory.path(), CONF).unwrap();

    let password = directory.path().canonicalize().unwrap().join("bridge-cloud-hub.password");
    let tls = json!({"caFile": "/etc/hub/ca.crt", "certificateFile": "/etc/hub/site.crt", "keyFile": "/etc/hub/site.key",
        "library": "openssl"});
    let expected = json!([
        {"url": "mqtts://hub.example:8883", "clientId": "site-7", "version": "5", "username": "site 7",
         "passwordFile": password, "tls": tls, "keepAlive": "5s", "stateTopic": "sites/7/state",
         "localStateTopic": "sites/7/state"},
        {"url": "mqtt://plain.example:1883", "clientId": "edge.plain", "version": "3.1.1", "keepAlive": "1m",
         "stateTopic": "$SYS/broker/connection/edge.plain/state", "bridgeBit": "optional",
         "localStateTopic": "$SYS/broker/connection/edge.plain/state"},
    ]);
    assert_eq!(json!([bridges[0].mqtt, bridges[1].mqtt]), expected);
    assert_eq!(json!(bridges[0].buffer)["whenFull"], "dropOldest");
    assert_eq!(fs::read_to_string(&password).unwrap(), "spring-tide #1");
    assert_eq!(fs::metadata(&password).unwrap().permissions().mode() & 0o777, 0o600);
    assert!(!report.contains("spring-tide"));
    assert!(report.starts_with("# Imported bridges: 2\n"), "{report}");
    assert_notes(
        &report,
        &[
            "no listener was converted",
            "line 2: listener: omitted",
            "line 4: connection: renamed to cloud-hub",
            "line 4: connection: a buffer",
            "line 5: addresses: only the first",
            "line 12: password: quotes and the text after #",
            "line 13: local_password: omitted",
            "line 14: keepalive_interval: raised",
            "line 15: cleansession: omitted",
            "line 18: topic: QoS 2 becomes QoS 1",
        ],
    );
}

#[test]
fn no_password_file_is_written_if_one_exists() {
    let directory = tempfile::tempdir().unwrap();
    let existing = directory.path().join("bridge-plain.password");
    fs::write(&existing, "mine").unwrap();

    let error = convert_into(directory.path(), &format!("{CONF}username u\npassword p")).unwrap_err();

    assert!(error.contains("already exists"), "{error}");
    assert_eq!(fs::read_to_string(existing).unwrap(), "mine");
    assert!(!directory.path().join("bridge-cloud-hub.password").exists());
}

#[test]
fn addresses_become_urls() {
    for (options, url) in [
        ("::1:1884", "mqtt://[::1]:1884"),
        ("[2001:db8::7]:1884 # main", "mqtt://[2001:db8::7]:1884"),
        ("h\nbridge_capath /etc/ssl/certs", "mqtts://h:1883"),
        ("h:8883\nbridge_tls_use_os_certs true", "mqtts://h:8883"),
        ("h:8883\nbridge_certfile c", "mqtt://h:8883"),
    ] {
        let (bridges, _) = convert(&format!("connection b\ntopic a\naddress {options}")).unwrap();
        assert_eq!(bridges[0].mqtt.as_ref().unwrap().url, url);
    }
}

#[test]
fn routes_map_topics_as_mosquitto_does() {
    for (lines, direction, topic, expected) in [
        ("d", "out", "d", Some(("d", 0))),
        ("d", "in", "d", None),
        ("$aws/+/delta in 1", "in", "$aws/a/delta", Some(("$aws/a/delta", 1))),
        ("# in 1 $iot/ R/", "in", "R/a", Some(("$iot/a", 1))),
        ("# both 1 L/ R/", "out", "L/a/b", Some(("R/a/b", 1))),
        ("# both 1 L/ R/", "in", "R/", Some(("L/", 1))),
        ("# both 1 L/ R/", "in", "L/a", None),
        ("\"\" both 2 one two", "in", "two", Some(("one", 1))),
        ("t/+/x out 1 pre- post/", "out", "pre-t/7/x", Some(("post/t/7/x", 1))),
        ("t/# OUT 1 \"\" site/", "out", "t", Some(("site/t", 1))),
        ("+/v in 1 \"\" x/", "in", "x/7/v", Some(("7/v", 1))),
        ("a out 1 L/ # comment", "out", "L/a", Some(("a", 1))),
        ("\"a b/#\" out 1", "out", "a b/c", Some(("a b/c", 1))),
        ("total in 0 hub/ $SYS/", "in", "$SYS/total", Some(("hub/total", 0))),
        ("+ out 0 \"\" $aws/${topic}/$$/", "out", "a", Some(("$aws/${topic}/$$/a", 0))),
        ("s/# out 1\ntopic m/# out 0 s/ z/", "out", "s/m/1", Some(("z/m/1", 0))),
        ("q out 1\ntopic q out 0", "out", "q", Some(("q", 0))),
        ("q out 0 \"\" a/\ntopic q out 1 \"\" b/", "out", "q", Some(("a/q", 1))),
        ("u/# out 0\ntopic u/x/# out 1", "out", "u/x/1", Some(("u/x/1", 1))),
    ] {
        let (bridges, report) = convert(&format!("{BLOCK}topic {lines}")).unwrap();
        let (mapping, topic) = (Mapping::compile(&bridges[0]).unwrap(), topic.to_owned());
        let trial = match direction {
            "in" => mapping.try_inbound(SampleRecord { topic, ..SampleRecord::default() }),
            _ => mapping.try_outbound(SampleMessage { topic, ..SampleMessage::default() }),
        };
        let actual = trial.unwrap().map(|trial| {
            let Ok(Outcome::Message(message)) = trial.outcome else { panic!("{report}") };
            (message.topic.as_str().to_owned(), message.qos as u8)
        });
        assert_eq!(actual, expected.map(|(topic, qos)| (topic.to_owned(), qos)), "{report}");
    }
}

#[test]
fn unsupported_routes_and_connections_are_listed() {
    let many_topics: String = (0..65).map(|number| format!("topic t{number} in\n")).collect();
    for (options, count, notes) in [
        (
            "topic a in\ntopic $SYS/# both",
            1,
            &["line 5: topic: out: omitted: filter", "line 5: topic: in: omitted: topic"][..],
        ),
        ("topic $SYS/#", 0, &["line 1: connection: omitted", "line 4"]),
        ("topic a\nbridge_psk 00", 0, &["line 5: bridge_psk: the whole connection is omitted"]),
        ("topic # in 0 L/ R/", 1, &[r#""R" itself becomes "L" instead of "L/R""#]),
        ("topic a/# in 0 L/ R/\ntopic a/b in 0 M/ R/", 1, &["line 5: topic: in: omitted: filter"]),
        ("topic a/+ in\ntopic +/b in\ntopic c/# in 0 L/ R/\ntopic c/d in 0 L/ R/", 1, &[]),
        ("topic a/+ in 1\ntopic +/b in", 1, &["also matches line 4"]),
        ("topic a in 2\ntopic b in 2\ntopic $SYS/a", 1, &["(route $SYS/a)", "lines 4, 5: topic: QoS 2"]),
        (&many_topics, 1, &["line 68: topic: in: omitted"]),
    ] {
        let (bridges, report) = convert(&format!("{BLOCK}{options}")).unwrap();
        assert_eq!(bridges.len(), count);
        assert_notes(&report, notes);
    }
}

#[test]
fn included_files_are_loaded_in_order_and_have_their_own_blocks() {
    let included = tempfile::tempdir().unwrap();
    for name in ["B.conf", "a.conf", "A.conf", "c.conf.old"] {
        let text = format!("connection {name}\naddress h\ntopic t\ninclude_dir missing");
        fs::write(included.path().join(name), text).unwrap();
    }
    fs::write(included.path().join("empty.conf"), "").unwrap();

    let (bridges, report) =
        convert(&format!("{BLOCK}include_dir {}\ntopic main", included.path().display())).unwrap();

    let names: Vec<_> = bridges.iter().map(|bridge| &bridge.name).collect();
    assert_eq!(names, ["b", "a-conf", "a-conf-2", "b-conf"]);
    assert_eq!(bridges[0].out[0].filter, "main");
    assert!(report.contains("a.conf, line 1: connection: renamed to a-conf-2"), "{report}");
    assert!(report.contains("B.conf, line 4: include_dir: omitted"), "{report}");
}

#[test]
fn an_invalid_line_is_reported_without_its_password() {
    for line in [
        "4711471",
        "password=4711471 x",
        "address u:4711471@h",
        "address ::1",
        "topic a up",
        "topic a in 3",
        "topic \"\" in 0 L",
        "topic # in 0 L R",
        "topic \"a",
        "cleansession yes",
        "connection b",
        "connection c",
        "include_dir missing",
        "keepalive_interval 65536",
        "bridge_protocol_version 5",
    ] {
        let error = convert(&format!("{BLOCK}topic t\n{line}")).unwrap_err();
        assert!(error.contains("line 5: ") && !error.contains("4711471"), "{line}: {error}");
    }
    assert!(convert("topic t").unwrap_err().contains("must follow a connection"));
}

#[test]
fn a_file_with_any_byte_missing_is_rejected_or_gives_a_valid_config() {
    for index in 0..CONF.len() {
        drop(convert(&[&CONF[..index], &CONF[index + 1..]].concat()));
    }
}

#[test]
fn the_connection_options_of_a_gateway_keep_their_effect() {
    let (bridges, report) = convert(
        "connection b\naddress h\ntopic a in\ntry_private false\nbridge_cafile ca\nbridge_insecure true\n\
         bridge_tls_version tlsv1.1\nnotifications_local_only true\nnotification_topic link",
    )
    .unwrap();

    let mqtt = json!(bridges[0].mqtt);
    assert_eq!(mqtt["tls"], json!({"caFile": "ca", "library": "opensslLegacy", "verifyHostname": false}));
    assert_eq!(
        json!([mqtt["bridgeBit"], mqtt["localStateTopic"], mqtt["stateTopic"]]),
        json!(["never", "link", null])
    );
    assert_notes(&report, &[]);
}
