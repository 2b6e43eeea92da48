//! The admin API and `$SYS` tell of the whole cluster at each of three brokers.

use anyhow::ensure;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use tidemill_e2e::broker::{Broker, READY_LIMIT, get, get_json, request};
use tidemill_e2e::processes::Processes;
use tidemill_e2e::raw_client::RawClient;
use tidemill_e2e::wait::until_ok;

/// A cluster in which each broker owns a third, and its name.
async fn start(purpose: &str) -> (Processes, String) {
    let name = format!("{purpose}-{}", std::process::id());
    let cluster = Processes::start(&name, 3).await.unwrap();
    cluster.wait_for_balance().await.unwrap();
    (cluster, name)
}

async fn connect(broker: &Broker, client_id: &str, filter: &str, qos: u8) -> RawClient {
    RawClient::subscriber(broker.mqtt(), 5, client_id, false, filter, qos).await.unwrap()
}

/// The first document at `path` that is as `wanted`.
async fn read_until(broker: &Broker, path: &str, wanted: impl Fn(&Value) -> bool) -> Value {
    let check = async || {
        let document: Value = get_json(broker.admin(), path).await?;
        ensure!(wanted(&document), "{document}");
        Ok(document)
    };
    until_ok(path, READY_LIMIT, check).await.unwrap()
}

async fn read(broker: &Broker, path: &str) -> Value {
    read_until(broker, path, |_| true).await
}

/// The field `key` of all `sessions` or `groups`, in pages of five, each from another broker.
async fn list(brokers: &[Broker], kind: &str, key: &str) -> Vec<String> {
    let (mut names, mut after) = (Vec::new(), String::new());
    for broker in brokers.iter().cycle().take(10) {
        let page = read(broker, &format!("/v1/{kind}?limit=5{after}")).await;
        let items = page[kind].as_array().unwrap();
        names.extend(items.iter().map(|item| item[key].as_str().unwrap().to_owned()));
        let Some(next) = page["next"].as_str() else { return names };
        assert_eq!(items.len(), 5);
        after = format!("&after={next}");
    }
    panic!("the pages do not end: {names:?}")
}

#[tokio::test(flavor = "multi_thread")]
async fn every_broker_lists_shows_and_ends_all_sessions_and_gives_no_list_with_a_gap() {
    let (mut cluster, name) = start("sessions").await;
    let ids: Vec<_> = (10..34).map(|number| format!("client/{number}")).collect();
    let mut clients = Vec::new();
    for id in &ids {
        clients.push(connect(&cluster.brokers[1], id, "news", 1).await);
    }
    assert_eq!(list(&cluster.brokers, "sessions", "clientId").await, ids);

    let (ended, kept) = ids.split_at(9);
    for ((id, client), broker) in ended.iter().zip(&mut clients).zip(cluster.brokers.iter().cycle()) {
        let path = format!("/v1/sessions/{id}");
        let session = read(broker, &path).await;
        assert_eq!(session["host"], format!("{name}-1"));
        assert_eq!(session["subscriptions"][0]["filter"], "news");

        assert_eq!(request(broker.admin(), "DELETE", &path).await.unwrap().0, 204);
        let disconnect_reason = client.next_delivery().await.unwrap_err().to_string();
        assert!(disconnect_reason.contains(r"\x98"), "{disconnect_reason}");
        assert_eq!(request(cluster.brokers[0].admin(), "DELETE", &path).await.unwrap().0, 404);
    }

    cluster.brokers[2].kill().await.unwrap();
    let (status, problem) = get(cluster.brokers[0].admin(), "/v1/sessions").await.unwrap();
    assert!(status == 503 && problem.contains(&format!("{name}-2 is unreachable")), "{problem}");
    assert_eq!(list(&cluster.brokers[..2], "sessions", "clientId").await, kept);
}

#[tokio::test(flavor = "multi_thread")]
async fn every_broker_shows_all_groups_with_their_members_and_what_waits() {
    let (cluster, name) = start("groups").await;
    let brokers = &cluster.brokers;
    let names: Vec<_> = (10..22).map(|number| format!("$share/g{number}/orders/#")).collect();
    let path = "/v1/groups/$share/g10/orders/%23";
    let first = connect(&brokers[0], "first", &names[0], 1).await;
    let mut second = connect(&brokers[1], "second", &names[0], 1).await;
    for name in &names[1..] {
        assert_eq!(second.subscribe(name, 0).await.unwrap(), 0);
    }

    assert_eq!(list(brokers, "groups", "name").await, names);
    let member = |id, number| json!({"clientId": id, "host": format!("{name}-{number}")});
    for broker in brokers {
        let group = read(broker, path).await;
        assert_eq!(group["members"], json!([member("first", 0), member("second", 1)]));
        assert_eq!([&group["filter"], &group["strategy"]], ["orders/#", "roundRobin"]);
        assert_eq!(group.get("endTime"), None);
        assert_eq!(get(broker.admin(), "/v1/groups/$share/g10/orders").await.unwrap().0, 404);
        assert_eq!(get(broker.admin(), "/v1/groups/orders").await.unwrap().0, 400);
    }

    first.disconnect().await.unwrap();
    second.disconnect().await.unwrap();
    read_until(&brokers[2], path, |group| group["members"] == json!([])).await;
    let (mut publisher, _) = RawClient::connect(brokers[2].mqtt(), 5, "publisher", true).await.unwrap();
    publisher.publish("orders/1", b"waits", 1, false).await.unwrap();
    let group = read_until(&brokers[2], path, |group| group["queue"]["lag"]["messages"] == 1).await;
    assert!(group["endTime"].is_string(), "{group}");
}

/// Reads until each topic was last published with its payload.
async fn expect_figures(watcher: &mut RawClient, expected: &[(&str, &str)]) {
    let mut seen: BTreeMap<String, String> = BTreeMap::new();
    while !expected.iter().all(|(topic, payload)| seen.get(*topic).is_some_and(|seen| seen == payload)) {
        let figure = watcher.next_delivery().await.unwrap_or_else(|error| panic!("{error} after {seen:?}"));
        seen.insert(figure.topic, String::from_utf8(figure.payload).unwrap());
        watcher.round_trip().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn sys_has_the_figures_of_each_broker_and_their_sums_until_a_broker_leaves() {
    let (mut cluster, name) = start("sys").await;
    let (own, sum) = ("$SYS/broker/clients/connected", "$SYS/cluster/clients/connected");
    let of_last = format!("$SYS/brokers/{name}-2/clients/connected");
    let mut clients = Vec::new();
    for (id, number) in [("a", 1), ("b", 2), ("c", 2)] {
        clients.push(connect(&cluster.brokers[number], id, "news", 0).await);
    }
    let mut watcher = connect(&cluster.brokers[0], "watcher", "$SYS/+/clients/connected", 0).await;
    watcher.subscribe(&of_last, 0).await.unwrap();
    expect_figures(&mut watcher, &[(own, "1"), (&of_last, "2"), (sum, "4")]).await;
    let retained = format!("/v1/retained/{of_last}");
    assert_eq!(read(&cluster.brokers[0], &retained).await["payloadText"], "2");

    cluster.brokers[2].terminate().await.unwrap();

    expect_figures(&mut watcher, &[(&of_last, ""), (sum, "2")]).await;
    assert_eq!(get(cluster.brokers[0].admin(), &retained).await.unwrap().0, 404);
}
