//! Password files, and whom a session belongs to.

use super::services::{Service, token};
use super::site::{Folder, PASSWORD, PATIENCE, Site, lasting, login, user, users};
use crate::client::{Client, connect, will};
use crate::http::request_with;
use crate::steps::Endpoint;
use futures::future::join_all;
use serde_json::json;
use tidemill_access::hash::hash_chosen;
use tidemill_core::packet::{Connect, Version};

const CONFIG: &str = "auth: {passwordFiles: users}\n";

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn with_users_nobody_else_gets_in_unless_a_listener_says_so() {
    let listeners = "listeners:
- {name: a, protocol: mqtt, address: '127.0.0.1:0'}
- {name: b, protocol: mqtt, address: '127.0.0.1:0', anonymous: true}";
    let site = Folder::with(&[("users", &users(&["anna"]))]).serve(&format!("{CONFIG}{listeners}")).await;
    for (connect, codes) in [
        (user("anna"), [0, 0, 0]),
        (login("anna", "neap"), [0x86, 4, 0x86]),
        (login("anna", ""), [0x86, 4, 0x86]),
        (user("bert"), [0x86, 4, 0x86]),
        (connect(Version::V5, "c"), [0x87, 5, 0]),
    ] {
        let old = Connect { version: Version::V3_1_1, ..connect.clone() };
        let at_open = Client::connect_with(site.addresses[1], connect.clone()).await.1.body[1];
        assert_eq!([site.answer(connect).await, site.answer(old).await, at_open], codes);
    }
    let line = site.line_with("is wrong").await;
    assert!(line.contains(r#""client_id":"anna","address":"127.0.0.1""#), "{line}");
    site.until_counted("refusals_total{reason=\"bad_user_name_or_password\"}", 9).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_first_source_of_the_config_that_knows_a_user_decides() {
    let (ours, theirs) = ("passwordFiles: ours", "mosquitto: {passwordFile: theirs}");
    let other = format!("anna:{}\n{}", hash_chosen(b"neap", &[1; 16]), users(&["bert"]));
    for (auth, code) in [
        (format!("{ours}, {theirs}"), 0),
        (format!("{theirs}, {ours}"), 0x86),
        (format!("{ours}, {theirs}, order: [mosquitto]"), 0x86),
    ] {
        let site = Folder::with(&[("ours", &users(&["anna"])), ("theirs", &other)])
            .serve(&format!("auth: {{{auth}}}"))
            .await;
        assert_eq!([site.answer(user("anna")).await, site.answer(user("bert")).await], [code, 0], "{auth}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_user_that_is_removed_or_changed_is_closed_and_a_broken_file_changes_nothing() {
    let site = Folder::with(&[("users", &users(&["gone", "changed", "stays"]))]).serve(CONFIG).await;
    let (mut gone, mut changed, mut stays) =
        tokio::join!(site.enter(user("gone")), site.enter(user("changed")), site.enter(user("stays")));

    site.folder
        .write("users", &format!("{}changed:{}", users(&["stays", "new"]), hash_chosen(b"neap", &[1; 16])));

    assert_eq!([gone.disconnect_reason().await, changed.disconnect_reason().await], [0x87; 2]);
    site.replace("users", &users(&["twice", "twice"])).await;
    site.line_with("users: line 2: duplicate user").await;
    assert_eq!(
        [site.answer(user("new")).await, site.answer(user("changed")).await, stays.put("t").await],
        [0, 0x86, 0]
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_storm_of_slow_logins_is_served_and_a_remembered_password_opens_for_no_other() {
    let hash = hash_chosen(PASSWORD.as_bytes(), &[1; 16]);
    let site = Folder::with(&[("users", &format!("0:{hash}\n1:{hash}\n2:{hash}"))]).serve(CONFIG).await;
    let device = |number| Connect { client_id: "".into(), ..user(&format!("{}", number % 3)) };

    assert_eq!(join_all((0..300).map(|number| site.answer(device(number)))).await, [0; 300]);
    assert_eq!(site.answer(login("0", "neap")).await, 0x86);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_session_from_before_there_were_users_goes_to_the_first_and_stays_with_it() {
    let open = Folder::with(&[("users", &users(&["anna", "bert"]))]).serve("").await;
    open.reader(lasting(user("anna")), "t").await.vanish().await;
    open.enter(user("bert")).await.put("t").await;
    let site = open.stop().await.serve(CONFIG).await;
    let thief = Connect { client_id: "anna".into(), ..user("bert") };

    let mut anna = site.enter(lasting(user("anna"))).await;

    assert_eq!(anna.next_topic().await, "t");
    assert_eq!(site.answer(thief.clone()).await, 0x87);
    anna.vanish().await;
    assert_eq!(site.stop().await.serve(CONFIG).await.answer(lasting(thief)).await, 0x87);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_emptied_password_file_is_rejected_but_the_last_user_can_be_deleted() {
    let site = Folder::with(&[("users", &users(&["anna"]))]).serve(CONFIG).await;
    let mut anna = site.enter(user("anna")).await;

    site.replace("users", "").await;
    assert_eq!(site.answer(Connect { client_id: "second".into(), ..user("anna") }).await, 0);
    assert_eq!(anna.put("t").await, 0);
    site.until_shown("/v1/status", "the file is empty").await;

    site.replace("users", &users(&["anna"])).await;
    assert_eq!(site.folder.run("passwd users anna --delete", "").await.0, 0);
    assert_eq!(anna.disconnect_reason().await, 0x87);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_empty_password_file_in_a_mounted_secret_removes_the_last_user() {
    let folder = Folder::with(&[("secret/1/users", &users(&["anna"])), ("secret/2/users", "")]);
    for (to, link) in [("1", "secret/..data"), ("2", "secret/..next"), ("..data/users", "secret/users")] {
        std::os::unix::fs::symlink(to, folder.path(link)).unwrap();
    }
    let site = folder.serve("auth: {passwordFiles: secret/users}").await;
    let mut anna = site.enter(user("anna")).await;

    std::fs::rename(site.folder.path("secret/..next"), site.folder.path("secret/..data")).unwrap();

    assert_eq!(anna.disconnect_reason().await, 0x87);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_stored_user_survives_a_kill_and_a_restore_and_collides_with_a_file() {
    const BOTH: &str = "auth: {passwordFiles: users, storedUsers: true}";
    let site = Folder::with(&[("users", &users(&["anna"]))]).serve(BOTH).await;
    for (name, status) in [("anna", 409), ("bert", 201)] {
        assert_eq!(site.add_user(name).await, status);
    }
    assert_eq!(site.status("DELETE", "/v1/users/anna", "").await, 409);
    site.until_shown("/v1/users", r#"{"name":"anna","source":"file""#).await;
    let log = site.hang_up().await;
    assert!(log.contains("createUser") && !log.contains(PASSWORD) && !log.contains("argon2"));

    let folder = site.kill().await;
    let backups = folder.path("backups").display().to_string();
    let (status, output) = folder.run(&format!("backup export --config config --to {backups}"), "").await;
    assert_eq!(status, 0, "{output}");
    let backup = &output[output.rfind(&backups).unwrap()..].split_whitespace().next().unwrap();
    let target = Folder::with(&[("users", &users(&["anna"])), ("config", "embedded: {partitions: 1}")]);
    let import = format!("backup import --config config --set auth.storedUsers=true --from {backup}");
    let (status, output) = target.run(&import, "").await;
    assert_eq!(status, 0, "{output}");
    let site = target.serve(BOTH).await;
    assert_eq!([site.answer(user("bert")).await, site.answer(login("bert", "neap")).await], [0, 0x86]);

    site.replace("users", &users(&["bert"])).await;
    site.until_shown("/v1/status", "only one password works").await;
    assert_eq!(site.status("DELETE", "/v1/users/bert", "").await, 200);
    site.until_shown("/v1/status", r#""troubles":[]"#).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_restore_reports_all_missing_settings_at_once() {
    const ACCESS: &str = "auth: {storedUsers: true}
tenants: [{name: shop, queue: {ageSecs: 600}}, {name: plant, users: 'pump*', queue: {ageSecs: 600}}]";
    let stream = "streams: [{name: sales, filters: [sales], tenant: shop}]";
    let site = Site::start(&format!("{ACCESS}\n{stream}")).await;
    assert_eq!(site.add_user("shop/till").await, 201);
    site.enter(user("shop/till")).await.put("sales").await;
    let folder = site.stop().await;
    assert_eq!(folder.run("backup export --config config --to backups", "").await.0, 0);
    let import = format!("backup import --config config --from {}", folder.path("backups").display());

    let lacking = "embedded: {partitions: 1}
tenants: [{name: plant, queue: {ageSecs: 600}}]
streams: [{name: sales, filters: [sales]}]
bridges: [{name: hook, http: {url: 'http://localhost:1/'}, out: [{filter: a}]}]";
    let target = Folder::with(&[("config", lacking)]);
    for flag in ["", " --dry-run", " --if-needed"] {
        let (status, output) = target.run(&format!("{import}{flag}"), "").await;
        for text in [
            "auth.storedUsers",
            "lacks the tenant shop",
            "tenants[plant].users",
            r#""tenant":"shop""#,
            "archive.url",
            "--bridges",
        ] {
            assert!(status == 1 && output.contains(text), "{text}: {output}");
        }
    }
    let (_, output) = folder.run(&format!("{import} --if-needed"), "").await;
    assert!(output.contains("archive.url") && output.contains("the store is not empty"), "{output}");

    let archive = format!(", archive: {{url: 'file://{}'}}}}", target.path("archive").display());
    let complete = format!("embedded: {{partitions: 1}}\n{ACCESS}\n{}", stream.replace('}', &archive));
    target.write("config", &complete);
    let (status, output) = target.run(&import, "").await;
    assert_eq!(status, 0, "{output}");
    assert_eq!(target.serve(&complete).await.answer(user("shop/till")).await, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_mqtt_user_with_the_name_of_a_stored_user_has_no_effect() {
    let (passwords, rules) = ("etc/tidemill-access/passwords", "etc/tidemill-access/users.yaml");
    let config = format!(
        "auth: {{passwordFiles: {passwords}, storedUsers: true}}\nacl: {{files: {rules}, otherwise: allow}}"
    );
    let site = Folder::with(&[(passwords, ""), (rules, "rules: []")]).serve(&config).await;
    for name in ["d7", "external"] {
        let body = json!({"name": name, "password": "stored"}).to_string();
        assert_eq!(site.status("POST", "/v1/users", &body).await, 201);
    }
    let mut device = site.enter(login("d7", "stored")).await;

    site.folder.write(passwords, &users(&["d7", "d8"]));
    site.replace(rules, "rules: [{deny: all, users: [d7, d8, external]}]").await;

    assert_eq!(device.put("t").await, 0);
    assert_eq!([site.answer(user("d7")).await, site.answer(login("d7", "stored")).await], [0x86, 0]);
    for restricted in [user("d8"), login("external", "stored")] {
        assert_eq!(site.enter(restricted).await.put("t").await, 0x87);
    }
    site.until_shown("/metrics", "tidemill_mqtt_user_name_taken{").await;
    site.until_shown("/v1/status", r#""troubles":[]"#).await;
    site.until_shown("/v1/users", r#"},{"name":"d8","source":"resource"},{"name":"external""#).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_deletion_discards_the_will_and_keeps_the_sessions_of_other_tenants() {
    let issuer = Service::issuer().await;
    let config = format!(
        "auth: {{jwt: {{jwksUrl: '{}', anyAudience: true, tenantClaim: org}}, storedUsers: true}}
acl: {{otherwise: allow}}\ntenants: [{{name: a, queue: {{ageSecs: 600}}}}]",
        issuer.url
    );
    let site = Site::start(&config).await;
    assert_eq!(
        [site.add_user("anna").await, site.add_user("moved").await, site.add_user("watcher").await],
        [201; 3]
    );
    let mut watcher = site.reader(user("watcher"), "will").await;
    let namesake = login("anna", &token(1, &json!({"sub": "anna", "org": "a"})));
    for connect in [user("anna"), user("moved"), namesake] {
        site.enter(Connect { will: will("will", 500), ..lasting(connect) }).await.vanish().await;
    }
    site.until_shown("/v1/clients", r#""total":1"#).await;
    for path in ["/v1/users/moved?keepSessions=true", "/v1/users/anna?keepSessions=false"] {
        assert_eq!(site.status("DELETE", path, "").await, 200);
    }
    let added = || async { Ok((site.add_user("anna").await == 201).then_some(())) };
    tidemill_testkit::wait::expect("the name is free", PATIENCE, 20, added).await;
    for (id, status) in [("anna", 404), ("moved", 200), ("$t/a/anna", 200)] {
        assert_eq!(site.status("GET", &format!("/v1/sessions/{id}"), "").await, status, "{id}");
    }
    assert_eq!(watcher.ping().await, []);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_deletion_does_not_delete_the_session_of_a_token_user_by_default() {
    let issuer = Service::issuer().await;
    let config =
        format!("auth: {{jwt: {{jwksUrl: '{}', anyAudience: true}}, storedUsers: true}}", issuer.url);
    let site = Site::start(&config).await;
    let namesake = lasting(login("anna", &token(1, &json!({"sub": "anna"}))));
    site.reader(namesake.clone(), "t").await.leave().await;
    for name in ["anna", "bert"] {
        assert_eq!(site.add_user(name).await, 201);
    }
    site.enter(user("bert")).await.put("t").await;

    for (path, status) in [("bert", 200), ("anna", 409), ("anna?keepSessions=true", 200), ("anna", 404)] {
        let response = request_with(site.admin, "DELETE", &format!("/v1/users/{path}"), "").await;
        assert_eq!(response.status, status, "{}", response.body);
    }
    assert_eq!(site.enter(namesake).await.next_topic().await, "t");
}
