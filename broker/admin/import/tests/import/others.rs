//! dynamic-security, HiveMQ, RabbitMQ and VerneMQ. An e2e test compares the priorities of the first with mosquitto's.

use crate::import;
use tidemill_access::policy::Act::{Publish, Receive, Subscribe};

const DYNAMIC: &str = include_str!("../files/dynamic-security.json");
const HIVEMQ: &str = include_str!("../files/credentials.xml");
pub(crate) const VERNEMQ: &str = include_str!("../files/vmq.acl");

#[test]
fn a_client_of_dynamic_security_has_its_own_roles_and_those_of_its_groups() {
    let imported = import("dynamic-security", DYNAMIC).unwrap();

    imported.assert_users(&["pump-7"]);
    imported.assert_rights(&[
        ("pump-7", Publish, "up/pump-7/a", "yes"),
        ("pump-7", Publish, "up/pump-8/a", "no"),
        ("pump-7", Subscribe, "down/+", "yes"),
        ("pump-7", Receive, "down/a", "yes"),
        ("pump-7", Subscribe, "#", "no"),
        ("", Subscribe, "down/+", "no"),
    ]);
}

#[test]
fn the_restrictions_of_dynamic_security_stay() {
    let with = |key: &str, more| {
        import("dynamic-security", DYNAMIC.replace(key, &format!("{more}, {key}"))).unwrap()
    };

    with(r#""salt""#, r#""disabled": true"#).assert_users(&[]);
    with(r#""salt""#, r#""clientid": "c7""#).assert_rights(&[("pump-7", Subscribe, "down/a", "yes")]);
    with(r#""salt""#, r#""clientid": "c8""#).assert_rights(&[("pump-7", Subscribe, "down/a", "no")]);
    with(r#""acls""#, r#""allowwildcardsubs": false"#)
        .assert_rights(&[("pump-7", Subscribe, "down/#", "no")]);
}

#[test]
fn a_user_of_hivemq_has_the_permissions_of_its_roles() {
    let imported = import("hivemq", HIVEMQ).unwrap();

    imported.assert_users(&["pump-7"]);
    imported.assert_notes(&[]);
    imported.assert_rights(&[
        ("pump-7", Publish, "up/pump-7/a", "yes"),
        ("pump-7", Subscribe, "up/pump-7/a", "no"),
        ("pump-8", Publish, "up/pump-8/a", "no"),
    ]);
}

#[test]
fn the_restrictions_of_hivemq_stay() {
    for (settings, publish, subscribe) in [
        ("<qos>ZERO_TWO</qos><retain>RETAINED</retain>", "010001", "110011"),
        ("<shared-group>workers</shared-group>", "yes", "no"),
    ] {
        let imported = import("hivemq", HIVEMQ.replace("<activity>PUBLISH</activity>", settings)).unwrap();

        imported.assert_rights(&[
            ("pump-7", Publish, "up/pump-7", publish),
            ("pump-7", Subscribe, "up/pump-7", subscribe),
        ]);
    }
}

#[test]
fn a_plain_password_of_hivemq_is_hashed() {
    let file = HIVEMQ
        .replace("<password>", "<password>spring<!--")
        .replace("</password>", "-->&#45;tide</password>");

    import("hivemq --password-type PLAIN", file).unwrap().assert_users(&["pump-7"]);
}

#[test]
fn simple_expressions_of_rabbitmq_become_filters_and_the_others_are_listed() {
    let imported = import("rabbitmq", include_str!("../files/definitions.json")).unwrap();

    imported.assert_users(&["pump-7", "sender"]);
    imported.assert_notes(&["queue", "no password", "^a(b|.*|c)x", "guest", "tenant"]);
    imported.assert_rights(&[
        ("pump-7", Publish, "up/pump-7/a", "yes"),
        ("pump-7", Publish, "up/pump-7", "no"),
        ("pump-7", Subscribe, "down/#", "yes"),
        ("pump-7", Subscribe, "news", "yes"),
        ("pump-7", Subscribe, "news/a", "no"),
        ("sender", Publish, "a", "yes"),
        ("sender", Subscribe, "a", "no"),
        ("odd", Publish, "a", "no"),
        ("odd", Subscribe, "a", "no"),
    ]);
}

#[test]
fn the_first_lines_and_the_patterns_of_vernemq_hold_for_everybody() {
    let imported = import("vernemq", VERNEMQ).unwrap();

    imported.assert_notes(&["mount points"]);
    imported.assert_rights(&[
        ("", Subscribe, "public/#", "yes"),
        ("pump-7", Subscribe, "public/#", "yes"),
        ("pump-7", Subscribe, "#", "no"),
        ("pump-7", Publish, "hall 1/light", "yes"),
        ("pump-7", Publish, "plant/a/temp", "yes"),
        ("pump-8", Publish, "plant/a/temp", "no"),
        ("pump-8", Publish, "up/pump-8/c7", "yes"),
    ]);
}

#[test]
fn groups_and_single_words_in_expressions_of_rabbitmq_become_filters() {
    let with = |pattern: &str| {
        let file = include_str!("../files/definitions.json");
        import("rabbitmq", file.replace(r"^up\\.{username}\\..*", &pattern.replace('\\', r"\\"))).unwrap()
    };
    for (pattern, allowed, denied) in [
        (r"^(up|down)\..*", "up/a down/a/b", "up side/a"),
        (r"^up\.[^.]+\.temp$", "up/a/temp", "up/temp up/a/b/temp up/a/temp/b"),
        (r"^(?:a|b)\.{client_id}(\..*)?$", "a/c7 b/c7/x", "a/c8 a/c77"),
        (r"^up\.x[^.]+$", "", "up/a up/xa"),
        (r"^up\..*\.temp$", "", "up/a"),
        (&format!("^{}$", "(a|b)".repeat(40)), "", "a"),
    ] {
        let imported = with(pattern);
        for (topics, expected) in [(allowed, "yes"), (denied, "no")] {
            topics
                .split_whitespace()
                .for_each(|one| imported.assert_rights(&[("pump-7", Publish, one, expected)]));
        }
    }
}

#[test]
fn a_user_of_rabbitmq_can_log_in_with_its_virtual_host() {
    let file = include_str!("../files/definitions.json").replace(r#""/""#, r#""iot""#);

    let imported = import("rabbitmq --vhost iot", file).unwrap();

    imported.assert_users(&["iot:pump-7", "iot:sender", "pump-7", "sender"]);
    imported.assert_rights(&[
        ("iot:pump-7", Publish, "up/pump-7/a", "yes"),
        ("iot:pump-7", Publish, "up/sender/a", "no"),
    ]);
    assert!(imported.report.contains("VHOST:USER"));
}

#[test]
fn a_dot_in_a_rabbitmq_username_is_not_a_level_separator() {
    let text = include_str!("../files/definitions.json").replace("\"/\"", "\"v\"");

    import("rabbitmq --vhost v", text.replace("pump-7", "a.b")).unwrap().assert_rights(&[
        ("a.b", Publish, "up/a.b/x", "yes"),
        ("v:a.b", Publish, "up/a.b/x", "yes"),
        ("v:a.b", Publish, "up/a/b/x", "no"),
    ]);
    import("rabbitmq --vhost v", text.replace("pump-7", "+"))
        .unwrap()
        .assert_rights(&[("v:+", Publish, "up/a/x", "no")]);
}
