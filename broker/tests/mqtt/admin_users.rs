//! Stored users on one broker and on three.

use crate::client::{Client, connect, will};
use crate::http::{request, request_with};
use crate::steps::{ConnectOptions, Endpoint};
use crate::tenants::session;
use crate::worlds::cluster::Cluster;
use crate::worlds::{World, in_both_worlds};
use futures::future::join_all;
use serde_json::{Value, json};
use tidemill_access::hash::hash_generated;
use tidemill_core::packet::{Connect, Version};

in_both_worlds!(
    each_change_applies_on_all_brokers,
    a_recreated_user_does_not_resume_the_previous_sessions,
    new_rules_apply_to_a_connection_and_its_will,
    one_of_concurrent_creations_succeeds,
    an_import_is_checked_before_it_is_stored,
    a_repeated_import_of_a_password_changes_nothing,
    no_client_can_read_or_replace_a_user,
    an_offline_queue_keeps_what_only_the_user_may_receive,
);

const CONFIG: &str = "auth: {storedUsers: true, anonymous: true}\nacl: {otherwise: allow}";

pub(crate) fn login(user: &str, password: &str) -> Connect {
    connect(Version::V5, "").with_login(user, password)
}

pub(crate) async fn create(world: &World, user: Value) -> Connect {
    let (status, created) = world.request("POST", "/v1/users", Some(user)).await;
    assert_eq!(status, 201, "{created}");
    login(created["name"].as_str().unwrap(), created["password"].as_str().unwrap())
}

async fn each_change_applies_on_all_brokers() {
    let world = World::start_with(CONFIG).await;
    let generated = create(&world, json!({"name": "a/+#"})).await;
    let changes = [
        (generated, "PATCH", Some(json!({"password": "chosen"}))),
        (login("a/+#", "chosen"), "DELETE", None),
    ];
    for (previous, method, body) in changes {
        let clients = join_all((0..3).map(|_| world.enter(previous.clone()))).await;
        assert_eq!(world.answer(login("a/+#", "wrong")).await, 0x86);
        assert_eq!(world.request(method, "/v1/users/a%2F%2B%23", body).await.0, 200);
        for mut client in clients {
            assert_eq!(
                [client.disconnect_reason().await, world.answer(previous.clone()).await],
                [0x87, 0x86]
            );
        }
    }
    assert_eq!(world.request("PATCH", "/v1/users/a%2F%2B%23", Some(json!({"password": "x"}))).await.0, 404);
    assert_eq!(world.get("/v1/users").await, json!({"users": [], "stored": 0}));
}

async fn a_recreated_user_does_not_resume_the_previous_sessions() {
    let world = World::start_with(CONFIG).await;
    let resumes = async |user: &str, id: &str| {
        let session = session(id, &login(user, "p"));
        let (client, connack) = Client::connect_with(world.address(), session).await;
        assert_eq!(connack.body[1], 0);
        (client, connack.body[0] == 1)
    };
    let add =
        async |name| world.request("POST", "/v1/users", Some(json!({"name": name, "password": "p"}))).await.0;
    assert_eq!([add("u").await, add("other").await], [201; 2]);
    let (mut online, _) = resumes("u", "online").await;
    drop([resumes("u", "offline").await, resumes("other", "kept").await]);

    assert_eq!(world.request("DELETE", "/v1/users/u", None).await.0, 200);
    let added = || async { Ok((add("u").await == 201).then_some(())) };
    tidemill_testkit::wait::expect("the name is free", std::time::Duration::from_secs(60), 20, added).await;
    assert_eq!(online.disconnect_reason().await, 0x87);
    for (user, id) in [("u", "online"), ("u", "offline"), ("other", "kept")] {
        assert_eq!(resumes(user, id).await.1, id == "kept", "{id}");
    }
}

async fn new_rules_apply_to_a_connection_and_its_will() {
    let world = World::start_with(CONFIG).await;
    let user =
        create(&world, json!({"name": "u", "rules": [{"allow": "all", "topics": "${username}/#"}]})).await;
    let mut client =
        world.enter(Connect { client_id: "c".into(), will: will("u/will", 0), ..user.clone() }).await;
    assert_eq!([client.put("u/1").await, client.put("other").await], [0, 0x87]);
    let mut watcher = Client::connect(world.address(), Version::V5, "watcher").await;
    watcher.ask_for("u/will").await;

    world.request("PATCH", "/v1/users/u", Some(json!({"rules": []}))).await;
    let denied = async { while client.put("u/1").await != 0x87 {} };
    tokio::time::timeout(std::time::Duration::from_secs(60), denied).await.unwrap();
    client.vanish().await;
    world.until_gone("c").await;
    assert_eq!(watcher.ping().await, []);

    world.request("PATCH", "/v1/users/u", Some(json!({"removeRules": true}))).await;
    assert_eq!(world.enter(user).await.put("other").await, 0);
}

async fn one_of_concurrent_creations_succeeds() {
    let world = World::start_with(CONFIG).await;
    let mut results =
        join_all((0..9).map(|_| world.request("POST", "/v1/users", Some(json!({"name": "u"}))))).await;
    results.retain(|(status, _)| *status != 409);
    assert_eq!(results.len(), 1, "{results:?}");
    world.enter(login("u", results[0].1["password"].as_str().unwrap())).await;
}

async fn an_import_is_checked_before_it_is_stored() {
    let world = World::start_with(CONFIG).await;
    let user = |name: &str| json!({"name": name, "passwordHash": hash_generated(b"p", &[1; 16])});
    let import = |second: Value, mode: &str| {
        world.request(
            "POST",
            "/v1/user-imports",
            Some(json!({"users": [user("a"), second], "ifExists": mode})),
        )
    };
    create(&world, json!({"name": "b", "rules": []})).await;
    for (second, status, cause) in [
        (user("a"), 400, "twice"),
        (user("b"), 409, "already exists"),
        (user(" c"), 400, "users[1]: name"),
        (json!({"name": "c"}), 400, "expected password"),
        (json!({"name": "c", "passwordHash": "plain"}), 400, "not hashed"),
        (json!({"name": "c", "password": "p", "rules": [{"allow": "all", "topics": "#/x"}]}), 400, "rule 1"),
    ] {
        let (found, problem) = import(second, "fail").await;
        assert!(found == status && problem.to_string().contains(cause), "{problem}");
    }
    for (mode, counts) in [("skip", [1, 0, 1]), ("replace", [0, 1, 1]), ("fail", [0, 0, 2])] {
        let (_, result) = import(user("b"), mode).await;
        assert_eq!(["created", "replaced", "unchanged"].map(|key| result[key].clone()), counts, "{mode}");
    }
    assert_eq!(world.enter(login("b", "p")).await.put("t").await, 0x87);
    let first = world.get("/v1/users?limit=1").await;
    let second = world.get(&format!("/v1/users?after={}", first["next"].as_str().unwrap())).await;
    assert_eq!([&first["users"][0]["name"], &second["users"][0]["name"]], ["a", "b"]);
    assert!(!second.to_string().contains("$7$"));
}

async fn a_repeated_import_of_a_password_changes_nothing() {
    let world = World::start_with(CONFIG).await;
    let import = async |password: &str, mode: &str| {
        let body = json!({"users": [{"name": "u", "password": password}], "ifExists": mode});
        world.request("POST", "/v1/user-imports", Some(body)).await
    };
    assert_eq!(import("p", "fail").await.1["created"], 1);
    let mut client = world.enter(login("u", "p")).await;
    for mode in ["fail", "replace"] {
        assert_eq!(import("p", mode).await.1["unchanged"], 1, "{mode}");
    }
    assert_eq!(client.put("t").await, 0);
    assert_eq!(import("other", "fail").await.0, 409);
}

async fn no_client_can_read_or_replace_a_user() {
    let world = World::start_with(CONFIG).await;
    let mut client = Client::connect(world.address(), Version::V5, "c").await;
    client.ask_for("$SYS/#").await;
    let user = create(&world, json!({"name": "u"})).await;
    client.ask_for("$SYS/bans/users/#").await;
    assert_eq!(client.ping().await, []);
    assert_eq!(client.put("$SYS/bans/users/dQ").await, 0x90);
    assert_eq!(world.get("/v1/retained?filter=$SYS/%23").await["messages"], json!([]));
    world.enter(user).await;
}

async fn an_offline_queue_keeps_what_only_the_user_may_receive() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "rules: [{allow: publish}]").unwrap();
    let world =
        World::start_with(&CONFIG.replace("otherwise: allow", &format!("files: {:?}", file.path()))).await;
    let user = create(&world, json!({"name": "u", "rules": [{"allow": "subscribe"}]})).await;
    let session = session("c", &user);
    world.reader(session.clone(), "t").await.vanish().await;
    world.until_offline("c").await;
    Client::connect(world.address(), Version::V5, "p").await.put("t").await;
    world.get_until("/v1/sessions/c", |session| session["lag"]["messages"] == 1).await;
    assert_eq!(world.enter(session).await.next_topic().await, "t");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_without_the_store_disconnects_and_rejects_a_deleted_user() {
    let cluster = Cluster::start(CONFIG).await;
    let (admin, mut clients) = (cluster.nodes[1].running.admin_address(), Vec::new());
    let attempt = |name| Client::connect_with(cluster.address(2), login(name, "p"));
    for name in ["deleted", "kept"] {
        request_with(admin, "POST", "/v1/users", &json!({"name": name, "password": "p"}).to_string()).await;
        clients.push(attempt(name).await.0);
    }
    cluster.nodes[2].retained.make_unreadable();
    let deleted = request(admin, "DELETE", "/v1/users/deleted").await.json();
    assert_eq!(deleted["missing"][0]["broker"], "broker-2", "{deleted}");
    assert_eq!(clients[0].disconnect_reason().await, 0x83);
    assert_eq!([attempt("deleted").await.1.body[1], attempt("kept").await.1.body[1]], [0x88, 0]);
    cluster.nodes[2].retained.make_readable();
    cluster.nodes[2].running.data_path().router.catch_up_retained().await;
    assert_eq!(attempt("deleted").await.1.body[1], 0x86);
}
