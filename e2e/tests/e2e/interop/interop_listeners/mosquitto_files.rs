//! The same files in mosquitto and in this broker give the same decisions.

use serde_json::json;
use tidemill_e2e::broker::Broker;
use tidemill_e2e::environment::binary;
use tidemill_e2e::mosquitto::Endpoint;
use tidemill_e2e::raw_client::RawClient;
use tidemill_e2e::site::{Server, Site, interop_file, output_of};
use tidemill_e2e::wire::Login;
use tokio::process::Command;

const PASSWORD: &str = "spring-tide";
/// It may publish everything, and everybody may read [`END`].
const FEEDER: &str = "feeder";
const END: &str = "end";

/// Topic, and who may write and read it: a client without a user, and `pump-7`.
const TABLE: [(&str, [&str; 2]); 6] = [
    ("public/a", ["-r", "--"]),
    ("plant/north/temp", ["--", "wr"]),
    ("plant/secret/temp", ["--", "--"]),
    ("up/pump-7/c7", ["--", "w-"]),
    ("up/pump-7/other", ["--", "--"]),
    ("down/pump-7/x", ["--", "-r"]),
];

async fn start_both(site: &Site) -> (Server, Broker) {
    site.write("made", "").unwrap();
    output_of(&mut site.command(&format!("mosquitto_passwd -b made {FEEDER} {PASSWORD}"))).await.unwrap();
    let made = std::fs::read_to_string(site.path("made")).unwrap();
    let passwords = format!("{made}{}", include_str!("../../../../interop/mosquitto/passwords"));
    let acl = format!(
        "{}pattern read {END}\nuser {FEEDER}\ntopic write #\n",
        include_str!("../../../../interop/mosquitto/acl")
    );
    let files = json!({"passwordFile": site.write("passwords", &passwords).unwrap(), "aclFile": site.write("acl", &acl).unwrap()});
    let mosquitto =
        site.mosquitto("allow_anonymous true\npassword_file passwords\nacl_file acl").await.unwrap();
    (mosquitto, site.broker(json!({"auth": {"anonymous": true, "mosquitto": files}})).await.unwrap())
}

async fn log_in(endpoint: &Endpoint, client_id: &str, user: Option<&str>) -> RawClient {
    RawClient::log_in(endpoint, client_id, user.map(|user| Login { user, password: PASSWORD })).await.unwrap()
}

/// For each topic whether `user` may write it, and whether a subscription to `#` brings it, as in [`TABLE`].
async fn decisions(endpoint: &Endpoint, user: Option<&str>, topics: &[&str]) -> Vec<String> {
    // A session belongs to its user, so no two users share a client id.
    let client_id = user.unwrap_or("anonymous").replace("pump-", "c");
    let mut client = log_in(endpoint, &client_id, user).await;
    let mut feeder = log_in(endpoint, FEEDER, Some(FEEDER)).await;
    assert_eq!(client.subscribe("#", 0).await.unwrap(), 0);
    for topic in topics.iter().chain([&END]) {
        feeder.publish(topic, b"", 1, false).await.unwrap();
    }
    let mut read = Vec::new();
    while read.last().is_none_or(|topic| topic != END) {
        read.push(client.next_delivery().await.unwrap().topic);
    }
    let mut decisions = Vec::new();
    for topic in topics {
        let writes = if client.try_publish(topic).await.unwrap() < 0x80 { 'w' } else { '-' };
        let reads = if read.iter().any(|read| read == topic) { 'r' } else { '-' };
        decisions.push(format!("{topic} {writes}{reads}"));
    }
    client.disconnect().await.unwrap();
    decisions
}

#[tokio::test]
async fn each_hash_of_mosquitto_takes_its_password_and_no_other() {
    let site = Site::create().unwrap();
    let (mosquitto, broker) = start_both(&site).await;
    // The last two have hashes of mosquitto 2.1.
    let users = [FEEDER, "pump-6", "pump-7", "pump-8", "pump-9"];

    for (endpoint, users) in [(&mosquitto.endpoint, &users[..3]), (broker.mqtt(), &users[..])] {
        for user in users {
            log_in(endpoint, user, Some(user)).await;
        }
        for user in users.iter().chain(&["nobody"]) {
            let wrong = RawClient::log_in(endpoint, user, Some(Login { user, password: "neap-tide" })).await;
            assert!(wrong.is_err(), "{user} at {endpoint:?}");
        }
    }
}

#[tokio::test]
async fn an_acl_file_decides_line_by_line_as_in_mosquitto() {
    let site = Site::create().unwrap();
    let (mosquitto, broker) = start_both(&site).await;

    for (name, endpoint) in [("mosquitto", &mosquitto.endpoint), ("tidemill", broker.mqtt())] {
        for (column, user) in [None, Some("pump-7")].into_iter().enumerate() {
            let found = decisions(endpoint, user, &TABLE.map(|(topic, _)| topic)).await;

            assert_eq!(
                found,
                TABLE.map(|(topic, may)| format!("{topic} {}", may[column])),
                "{user:?} at {name}"
            );
        }
    }
}

#[tokio::test]
async fn an_imported_dynamic_security_file_decides_as_in_mosquitto() {
    let site = Site::create().unwrap();
    let file = site.path("security.json");
    std::fs::copy(interop_file("mosquitto/dynamic-security.json"), &file).unwrap();
    let mut import = Command::new(binary("tidemill-broker").unwrap());
    let report =
        output_of(import.args(["import", "dynamic-security", &file, "--out", &site.path("out")])).await;
    let mut config: serde_json::Value = serde_saphyr::from_str(&report.unwrap()).unwrap();
    config["auth"]["anonymous"] = true.into();
    let broker = site.broker(config).await.unwrap();
    let settings =
        format!("allow_anonymous true\nplugin mosquitto_dynamic_security.so\nplugin_opt_config_file {file}");
    let mosquitto = site.mosquitto(&settings).await.unwrap();
    let topics = ["a/x", "a/secret", "b/x", "tie/x", "tie/y", "other"];

    for user in [None, Some("by-name"), Some("by-priority"), Some("by-group"), Some("own-first")] {
        let mut found = Vec::new();
        for endpoint in [&mosquitto.endpoint, broker.mqtt()] {
            let mut lines = decisions(endpoint, user, &topics).await;
            let mut client = log_in(endpoint, user.unwrap_or("anonymous"), user).await;
            for filter in ["a/#", "a/+", "a/x", "b/#", "b/x", "other"] {
                lines.push(format!("{filter} {}", client.subscribe(filter, 0).await.unwrap()));
            }
            found.push(lines);
        }

        assert_eq!(found[0], found[1], "{user:?}");
    }
}
