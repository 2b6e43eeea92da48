//! Each command has its effect on real clients.

use super::{Running, Site, exit_code, expect, line_with};
use rustix::process::Signal;
use serde_json::{Value, json};
use tidemill_e2e::broker::free_port;
use tidemill_e2e::raw_client::RawClient;
use tidemill_e2e::streams::StreamClient;

#[tokio::test]
async fn clients_are_listed_disconnected_and_banned() {
    let site = Site::start(json!({})).await;
    let (mut pump, _valve) = (site.client("pump", true).await, site.client("valve", false).await);
    pump.subscribe("$share/workers/jobs/#", 1).await.unwrap();
    site.expect("status", 0, "Health: healthy Brokers: 1 of 1 ready").await;
    assert_eq!(site.json("top -c1 -i50ms").await["brokers"][0]["clients"], 2);
    site.expect("clients", 0, "pump - 127.0.0.1 5.0").await;
    assert_eq!(site.json("clients search alv").await["clients"][0]["clientId"], "valve");
    site.expect("clients list --address 192.0.2.0/24", 0, "No clients found").await;
    site.expect("clients show pump", 0, "$share/workers/jobs/# 1").await;
    site.expect("groups", 0, "$share/workers/jobs/# roundRobin 1").await;
    site.expect("groups show $share/workers/jobs/#", 0, "MEMBER BROKER pump").await;
    site.expect("clients disconnect pump", 0, "Disconnected").await;
    assert!(pump.round_trip().await.is_err());

    site.expect("clients ban pump --for 2h --reason INC-42", 0, "Banned the client ID pump").await;
    assert!(RawClient::connect(site.broker.mqtt(), 5, "pump", true).await.is_err());
    site.expect("clients bans", 0, "INC-42").await;
    site.until_printed("clients events pump", "rejected").await;
    site.expect("clients unban pump", 0, "Removed").await;
    site.expect("clients unban pump", 5, "hint:").await;
    let mut duplicates = Vec::new();
    for _ in 0..12 {
        duplicates.push(site.client("pump", true).await);
    }
    site.until_printed("status", "Remedy:").await;
    site.expect("status", 0, "duplicateClientId pump").await;
}

#[tokio::test]
async fn names_with_url_syntax_address_their_own_resource() {
    let site = Site::start(json!({})).await;
    for name in ["..", ".", "../status", "/a//b/", "%2F", "a?b=c&d", "a#b+c"] {
        let mut client = site.client(name, false).await;
        assert_eq!(site.json(&format!("clients show {name}")).await["clientId"], name);
        if !name.contains('#') {
            client.publish(name, b"x", 1, true).await.unwrap();
            assert_eq!(site.json(&format!("retained show {name}")).await["topic"], name);
            site.expect(&format!("retained delete {name} --yes"), 0, "Deleted").await;
        }
        site.expect(&format!("sessions delete {name} --yes"), 0, "Deleted").await;
    }
    site.expect("sessions", 0, "No sessions found").await;
    site.expect("retained delete --all", 2, "unexpected argument").await;
    site.expect("retained", 0, "No messages found").await;
}

#[tokio::test]
async fn a_list_continues_across_pages() {
    let site = Site::start(json!({})).await;
    let mut client = site.client("c", true).await;
    for number in 0..=1_000 {
        client.publish(&format!("t/{number}"), b"x", u8::from(number == 1_000), true).await.unwrap();
    }
    for (arguments, count, more) in [
        ("retained", 1_000, true),
        ("retained list t/+ --all", 1_001, false),
        ("retained --limit 2", 2, true),
    ] {
        let list = site.json(arguments).await;
        assert_eq!((list["messages"].as_array().unwrap().len(), &list["more"]), (count, &json!(more)));
    }
}

#[tokio::test]
async fn a_binary_message_is_published_tailed_and_explained() {
    let site = Site::start(json!({})).await;
    let mut pump = site.client("pump", false).await;
    pump.subscribe("cmd/#", 1).await.unwrap();
    pump.disconnect().await.unwrap();
    let mut tail = Running::start(site.cli("sub cmd/+ --count 1 -o json")).await;
    std::fs::write(site.directory.path().join("payload"), b"\xff\0\n").unwrap();
    site.expect("pub cmd/1 --file payload --retain --property a=b=c", 0, "Published 3 B").await;
    let message: Value = serde_json::from_str(&line_with(&mut tail.output, "cmd/1").await).unwrap();
    assert_eq!(message["payloadBase64"], "/wAK");
    assert_eq!(exit_code(&mut tail.child).await, Some(0));
    assert_eq!(expect(&mut site.cli("retained show cmd/1 --raw"), 0, "").await, b"\xff\0\n");
    site.expect("retained show cmd/1", 0, "USER-PROPERTY VALUE a b=c").await;

    site.until_printed("why pump cmd/1", "pending").await;
    site.expect("why pump cmd/1 --since 10m -o json", 6, r#""verdict": "queued""#).await;
    site.expect("sessions show pump", 0, "Backlog: 1 (").await;
    let mut pump = site.client("pump", false).await;
    assert_eq!(pump.next_delivery().await.unwrap().payload, b"\xff\0\n");
    pump.round_trip().await.unwrap();
    site.expect("why pump cmd/1", 0, "Result: delivered").await;
    site.expect("sub quiet --count 1 --for 50ms", 6, "received 0 of 1").await;
    site.expect("pub cmd/# x", 2, "hint:").await;
}

#[tokio::test]
async fn status_and_why_report_the_drops_of_a_full_queue() {
    let site = Site::start(json!({"sessions": {"queue": {"messages": 1}}})).await;
    let mut pump = site.client("pump", false).await;
    pump.subscribe("cmd", 1).await.unwrap();
    pump.disconnect().await.unwrap();
    site.until_printed("sessions show pump -o json", r#""connected": false"#).await;
    for number in 0..3 {
        site.expect(&format!("pub cmd {number}"), 0, "Published").await;
    }

    site.until_printed("status", "2 acknowledged messages").await;
    site.expect("status", 0, "Health: 2 acknowledged messages were dropped").await;
    site.expect("status", 0, "FINDINGS droppedMessages messages").await;
    assert_eq!(site.json("status").await["healthy"], false);
    site.expect("sessions show pump", 0, "Dropped: 2 (messages) since the last restart").await;

    let mut pump = site.client("pump", false).await;
    pump.next_delivery().await.unwrap();
    pump.round_trip().await.unwrap();
    site.expect("why pump cmd", 0, "Result: last message delivered, others lost").await;
    site.expect("why pump cmd --since 10m", 6, "dropped 2 messages of the client").await;
}

#[tokio::test]
async fn a_trace_is_deleted_after_a_signal_or_a_closed_pipe_unless_it_is_detached() {
    let site = Site::start(json!({})).await;
    let detached = site.json("trace --filter a/# --detach").await;
    let id = detached["id"].as_str().unwrap();
    let mut trace = Running::start(site.cli("trace --client pump --payloads")).await;
    site.client("pump", true).await.publish("a/b", b"hello", 1, false).await.unwrap();
    line_with(&mut trace.output, "payload hello").await;
    assert_eq!(trace.stop(Signal::INT).await, Some(130));
    for arguments in ["trace --client quiet", "sub quiet"] {
        let Running { mut child, output, mut notes } = Running::start(site.cli(arguments)).await;
        drop(output);
        assert_eq!(exit_code(&mut child).await, Some(141));
        assert_eq!(notes.next_line().await.unwrap(), None);
    }
    site.expect(&format!("trace show {id}"), 0, "published pump a/b").await;
    site.expect(&format!("trace delete {id}"), 0, "Deleted").await;
    site.expect("trace list", 0, "No traces found").await;
}

#[tokio::test]
async fn streams_and_their_consumers_are_managed() {
    let site =
        Site::start(json!({"member": "b-0", "streams": [{"name": "chat", "filters": ["chat/#"]}]})).await;
    StreamClient::new(site.broker.admin(), "chat").receive(json!({"consumer": "mailer"})).await.unwrap();
    site.expect("pub chat/1 hi", 0, "Published").await;
    site.expect("streams", 0, "chat chat/# 1").await;
    site.expect("streams", 0, "7d or 10.0 GiB").await;
    site.expect("streams show chat", 0, "7d or 10.0 GiB").await;
    site.expect("streams show chat", 0, "HEALTH-ISSUE 0 b-0 1").await;
    site.expect("streams consumers chat", 0, "mailer 1 0 0").await;
    site.expect("streams reset-consumer chat mailer --to latest --yes", 0, "Moved").await;
    site.expect("streams consumers chat", 0, "mailer 0 0 0").await;
    site.expect("streams delete-consumer chat mailer --yes", 0, "Deleted").await;
    site.expect("streams consumers chat", 0, "No consumers found").await;
    site.expect("streams purge chat", 2, "Add --yes").await;
    site.expect("streams purge chat --yes", 0, "Purged").await;
    site.expect("streams show other", 5, "hint:").await;
}

#[tokio::test]
async fn a_failing_bridge_degrades_the_status() {
    let url = format!("mqtt://127.0.0.1:{}", free_port().unwrap());
    let mqtt = json!({"url": url, "clientId": "edge"});
    let bridge = json!({"name": "cloud", "mqtt": mqtt, "out": [{"filter": "up/#", "topic": "up"}]});
    let site = Site::start(json!({"bridges": [bridge]})).await;
    site.until_printed("bridges", "failing").await;
    site.expect("bridges show cloud", 0, "TASK BROKER STATE").await;
    site.expect("bridges show cloud", 0, "Sent/s: 0 Received/s: 0 ROUTE FROM TO MODE WHEN out").await;
    site.expect("bridges show cloud", 0, "Target: mqtt://").await;
    site.expect("bridges show other", 5, "does not exist").await;
    site.expect("status", 6, "the bridge cloud is failing").await;
}
