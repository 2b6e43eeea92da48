//! `${env:NAME}`, and the variables for a listener and a first user.

use super::site::{Folder, PASSWORD, login, user};
use crate::client::connect;
use crate::http::request;
use crate::steps::Endpoint;
use tidemill_core::packet::Version;

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn variables_set_a_listener_a_user_and_values_but_no_keys() {
    let text = "ü\", x: 'y' # \\n\nauth: {anonymous: true}";
    let variables = [
        ("TIDEMILL_LISTEN", "mqtt://127.0.0.1:0, ws://127.0.0.1:0"),
        ("TIDEMILL_USER", "anna"),
        ("TIDEMILL_PASSWORD_FILE", "secret"),
        ("TEXT", text),
        ("COUNT", "77"),
    ];
    let yaml = "# ü ${env:UNSET}\nmqtt: {responseInformation: '<${env:TEXT}>' }\r\n\
                limits:\n  inFlight: ${env:COUNT} # note\n  subscriptions: ${env:UNSET:-9}";
    let folder = Folder::with(&[("secret", &format!("\u{feff}{PASSWORD} \r\n"))]);
    let site = folder.serve_with_env(yaml, &variables).await;
    let log = site.hang_up().await;

    assert!(!log.contains("restart") && !log.contains("ERROR") && !log.contains(PASSWORD), "{log}");
    assert_eq!(site.addresses.len(), 2);
    assert_eq!(site.answer(user("anna")).await, 0);
    assert_eq!(site.answer(login("anna", "wrong")).await, 0x86);
    assert_eq!(site.answer(connect(Version::V5, "c")).await, 0x87);
    let config = request(site.admin, "GET", "/v1/config").await.json();
    assert_eq!(config["mqtt"]["responseInformation"], "<${env:TEXT}>");
    assert_eq!([&config["limits"]["inFlight"], &config["limits"]["subscriptions"]], [77, 9]);
}

#[test]
fn errors_identify_the_variable_without_its_value() {
    for (yaml, variable, expected) in [
        (
            "\nmember: ${env:UNSET}",
            "X",
            "UNSET is unset or empty; set it, or write ${env:UNSET:-DEFAULT}, line 2",
        ),
        ("admin:\n  tokenFile: ${env:UNSET:-}", "X", "admin.tokenFile: a key that restricts access"),
        ("member: ${env:X", "X", "expected ${env:NAME}"),
        ("${env:X}: 1", "X", "not allowed in a key"),
        ("coordination: ${env:X}", "X", "unknown value '${env:X}'"),
        ("auth:\n  anonymous: ${env:X}", "X", "auth.anonymous: expected true or false"),
        ("admin: {address: 'a${env:X}'}", "X", "a${env:X}"),
        ("coordination: ${env:UNSET:-local}", "TIDEMILL_POD_UID", "not expanded"),
        ("", "TIDEMILL_PASSWORD", "set TIDEMILL_USER"),
        ("", "TIDEMILL_LISTEN", "TIDEMILL_LISTEN: expected URLs"),
        ("listener 1883\nallow_anonymous true", "X", "import mosquitto FILE"),
    ] {
        let folder = Folder::with(&[("config", yaml)]);
        let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_tidemill-broker"));
        let output = command
            .arg("check-config")
            .arg(folder.path("config"))
            .env(variable, "hunter\"2")
            .output()
            .unwrap();
        let error = String::from_utf8(output.stderr).unwrap();
        assert!(
            !output.status.success() && error.contains(expected) && !error.contains("hunter"),
            "{yaml}: {error}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_flag_that_replaces_auth_keeps_the_first_user() {
    let variables = [("TIDEMILL_USER", "anna"), ("TIDEMILL_PASSWORD", PASSWORD)];
    let site = Folder::with(&[]).serve_with_flags("", &variables, &["--set", "auth={anonymous: true}"]).await;

    assert_eq!([site.answer(user("anna")).await, site.answer(login("anna", "wrong")).await], [0, 0x86]);
}

#[test]
fn an_empty_first_user_needs_explicit_anonymous_access() {
    for (yaml, is_valid) in [("", false), ("auth: {anonymous: true}", true)] {
        let folder = Folder::with(&[("config", yaml)]);
        let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_tidemill-broker"));
        command.arg("check-config").arg(folder.path("config")).env("TIDEMILL_USER", "");
        assert_eq!(command.output().unwrap().status.success(), is_valid);
    }
}
