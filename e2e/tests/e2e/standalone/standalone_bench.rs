//! `tidemill bench` reports what a broker did with its messages.

use serde_json::{Value, json};
use std::path::Path;
use std::process::Stdio;
use tidemill_e2e::broker::{Broker, get};
use tidemill_e2e::environment::binary;
use tokio::process::{Child, Command};

async fn start(directory: &Path, mut config: Value) -> Broker {
    config["embedded"] = json!({"partitions": 1});
    Broker::start(directory, serde_json::from_value(config).unwrap(), &[]).await.unwrap()
}

fn bench(broker: &Broker, options: &str) -> Child {
    let mut command = Command::new(binary("tidemill").unwrap());
    command.args(["bench", &format!("127.0.0.1:{}", broker.mqtt().port), "-o", "json", "--pairs", "2"]);
    command.args(options.split(' ')).stdout(Stdio::piped()).kill_on_drop(true).spawn().unwrap()
}

async fn finish(bench: Child) -> (bool, Value) {
    let output = bench.wait_with_output().await.unwrap();
    (output.status.success(), serde_json::from_slice(&output.stdout).unwrap())
}

#[tokio::test]
async fn persistent_sessions_lose_nothing_in_a_crash_and_are_deleted_afterwards() {
    for qos in [1, 2] {
        let directory = tempfile::tempdir().unwrap();
        let mut broker = start(directory.path(), json!({})).await;
        let running =
            bench(&broker, &format!("--persistent --qos {qos} --window 5 --duration 4s --wait 90s"));
        broker.wait_for_metric("tidemill_log_appends_total", |count| count > 0.0).await.unwrap();

        broker.kill_and_restart().await.unwrap();

        let (succeeded, report) = finish(running).await;
        assert!(succeeded && report["disconnects"].as_u64() >= Some(4), "{report}");
        assert_eq!(report["received"], report["published"]);
        assert_eq!(get(broker.admin(), "/v1/sessions").await.unwrap().1, r#"{"sessions":[]}"#);
    }
}

#[tokio::test]
async fn messages_that_the_broker_drops_are_reported_as_lost() {
    let directory = tempfile::tempdir().unwrap();
    let rules =
        json!([{"allow": "subscribe", "topics": ["#"]}, {"allow": "publish", "topics": ["bench/+/0"]}]);
    let file = directory.path().join("acl.yaml");
    std::fs::write(&file, json!({"rules": rules}).to_string()).unwrap();
    let broker = start(directory.path(), json!({"acl": {"files": [file]}})).await;

    let (succeeded, report) = finish(bench(&broker, "--qos 0 --rate 20 --duration 2s --wait 5s")).await;

    assert!(!succeeded);
    assert_eq!([&report["published"], &report["received"], &report["lost"]], [40, 20, 20]);
}
