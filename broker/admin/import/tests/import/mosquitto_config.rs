//! The listeners, security options and limits of a mosquitto.conf.

use super::{assert_notes, run_import};
use serde_json::{Value, json};

const TLS: &str = "certfile c\nkeyfile k\ncafile ca\n";

/// The config, and the report. `OUT` stands for the output directory.
fn convert(text: &str) -> (Value, String) {
    let directory = tempfile::tempdir().unwrap();
    let report = run_import(directory.path(), "mosquitto", text.as_bytes()).unwrap();
    let report = report.replace(directory.path().to_str().unwrap(), "OUT");
    tidemill_contract::yaml::parse_config(&report).unwrap().check().unwrap();
    (serde_saphyr::from_str(&report).unwrap(), report)
}

#[test]
fn a_config_is_converted_however_it_is_saved() {
    let text = format!(
        "password_file p\nacl_file a\nlistener 8080 10.0.0.1\nprotocol websockets\nlistener 8883\n{TLS}\
         require_certificate true\nuse_identity_as_username true\ncrlfile r\nmax_queued_messages 50\n\
         message_size_limit 1000\npersistent_client_expiration 2w\nciphers_tls1.3 x\nfuture_option 1\n"
    );
    let (config, report) = convert(&text);

    let tls = json!({"certificateFile": "c", "keyFile": "k", "caFile": "ca", "crlFile": "r", "userName": "commonName"});
    let expected = json!({
        "listeners": [
            {"name": "ws-8080", "protocol": "ws", "address": "10.0.0.1:8080", "anonymous": false},
            {"name": "mqtts-8883", "protocol": "mqtts", "address": "[::]:8883", "anonymous": false, "tls": tls},
        ],
        "auth": {"mosquitto": {"passwordFile": "p", "aclFile": "a"}},
        "admin": {"address": "127.0.0.1:8081", "tokenFile": "OUT/admin.token"},
        "sessions": {"maxExpirySecs": 1_209_600, "queue": {"messages": 70, "policy": "dropNewest"}},
        "limits": {"maximumPacketBytes": 2024, "mailboxMessages": 70},
        "bridges": [],
    });
    assert_eq!(config, expected);
    assert_notes(
        &report,
        &[
            "1: password_file",
            "2: acl_file",
            "6: certfile",
            "8: cafile: cannot read",
            "12: max_queued_messages",
            "13: message_size_limit: a larger message disconnects",
            "15: ciphers_tls1.3",
            "16: future_option",
        ],
    );
    for saved in [text.replace('\n', " \r\n"), format!("\u{feff}{}", text.trim()), text.replace(' ', "\t")] {
        assert_eq!(convert(&saved).1, report);
    }
}

#[test]
fn addresses_and_anonymous_access_follow_mosquitto_2() {
    for (text, address, anonymous) in [
        ("", "localhost:1883", true),
        ("allow_anonymous false", "localhost:1883", false),
        ("password_file p", "localhost:1883", false),
        ("listener 1884", "localhost:1883", false),
        ("port 1884\nbind_address ::1\nallow_anonymous true", "[::1]:1884", true),
        ("listener 1884 # all\nsocket_domain ipv4\npassword_file p", "0.0.0.0:1884", false),
        ("per_listener_settings true\nallow_anonymous true\nlistener 1\npassword_file p", "[::]:1", false),
    ] {
        let listener = &convert(text).0["listeners"][0];
        assert_eq!(
            json!([listener["address"], listener["anonymous"]]),
            json!([address, anonymous]),
            "{text}"
        );
    }
}

#[test]
fn a_listener_is_omitted_if_a_restriction_has_no_equivalent() {
    for options in [
        "mount_point a/",
        "plugin auth.so",
        "bind_interface eth1",
        "clientid_prefixes a",
        "psk_hint h",
        "require_certificate true",
        "socket_domain ipv6",
        "use_username_as_clientid true\nacl_file missing",
        "certfile c\nkeyfile k\ncapath d\nrequire_certificate true",
        &format!("{TLS}tls_version tlsv1.3"),
        &format!("{TLS}use_subject_as_username true"),
    ] {
        let (config, report) = convert(&format!("allow_anonymous true\nlistener 1884\n{options}"));
        let closed =
            json!([{"name": "mqtt", "protocol": "mqtt", "address": "localhost:1883", "anonymous": false}]);
        assert_eq!(config["listeners"], closed, "{options}");
        assert!(report.contains("omitted with the whole listener"), "{report}");
    }
}

#[test]
fn users_and_rules_do_not_replace_those_of_another_listener() {
    let (config, report) = convert(
        "per_listener_settings true\nlistener 1\npassword_file p\nacl_file a\nlistener 2\npassword_file q\n\
         listener 3\npassword_file p\nacl_file b\nlistener 4\nallow_anonymous false",
    );

    assert_eq!(config["listeners"].as_array().unwrap().len(), 1);
    assert_notes(
        &report,
        &[
            "6: password_file: omitted",
            "9: acl_file: omitted",
            "10: listener: omitted",
            "3: password_file",
            "4: acl_file",
        ],
    );
}

#[test]
fn access_that_mosquitto_did_not_grant_is_reported() {
    let (_, report) = convert("listener 1\nallow_anonymous true\nuse_username_as_clientid true");
    assert_notes(&report, &["to resume an imported session", "accepts clients without a username"]);

    let included = tempfile::tempdir().unwrap();
    std::fs::write(included.path().join("a.conf"), "listener 2\npassword_file p").unwrap();
    let (_, report) = convert(&format!(
        "per_listener_settings true\nlistener 1\npassword_file p\ninclude_dir {}\nallow_anonymous true",
        included.path().display()
    ));
    assert_notes(
        &report,
        &["3: password_file", "5: allow_anonymous: applied to the last listener of this file"],
    );
}

#[test]
fn queue_limits_also_apply_to_clean_sessions() {
    for (text, limits) in [
        ("max_queued_messages 8192", json!({"mailboxMessages": 8212})),
        ("max_queued_bytes 100000000", json!({"mailboxBytes": 100_000_000})),
        ("max_queued_messages 0\nmax_queued_bytes 0", Value::Null),
    ] {
        assert_eq!(convert(text).0["limits"], limits, "{text}");
    }
}

#[test]
fn differences_that_reject_clients_are_reported() {
    let (_, report) = convert("listener 1 127.0.0.1\nprotocol websockets\nallow_anonymous true\nacl_file a");
    assert_notes(&report, &["allowedOrigins", "usernames are not verified", "may not publish its will"]);
}

#[test]
fn omitted_listeners_are_reported_first() {
    let (_, report) = convert("user root\nauth_plugin a.so\nlistener 1883\nlistener 1884");
    assert_notes(&report, &["no client can connect", "listener [::]:1883", "listener [::]:1884", "1: user"]);
    assert!(report.find("# - ") < report.find("listeners:"), "{report}");
}
