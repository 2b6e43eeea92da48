//! Mosquitto writes its database, the broker imports it, and Mosquitto's clients resume their sessions.

use rustix::process::{Pid, Signal, kill_process};
use std::time::Duration;
use tidemill_e2e::broker::{free_port, get};
use tidemill_e2e::environment::binary;
use tidemill_e2e::mosquitto::Endpoint;
use tidemill_e2e::site::{Server, Site, output_of};
use tidemill_e2e::wait::until;
use tokio::process::Command;

const ANNA: &str = "-u anna -P secret";
const EARLY: &str = "sub -c -i early -q 1";
const LATE: &str = "sub -c -i late -q 2 -V 5 -x 600";

async fn run(site: &Site, line: &str) -> String {
    output_of(&mut site.command(line)).await.unwrap()
}

/// `line` starts with `pub` or `sub`.
async fn client(site: &Site, port: u16, line: &str) -> anyhow::Result<String> {
    output_of(&mut site.command(&format!("mosquitto_{line} -h 127.0.0.1 -p {port}"))).await
}

/// Returns the port of the stopped Mosquitto. Its config is `PORT.conf`.
pub(crate) async fn write_database(site: &Site) -> u16 {
    run(site, "mosquitto_passwd -c -b users anna secret").await;
    run(site, "mosquitto_passwd -b users eve secret").await;
    let mut mosquitto = site.mosquitto("persistence true\npassword_file users").await.unwrap();
    for line in [
        "pub -t a/state -m retained -r -q 1",
        &format!("{EARLY} -t a/+/x -t b -t zero -E"),
        "pub -t a/1/x -m one -q 1",
        &format!("{LATE} -t a/+/x -D subscribe subscription-identifier 7 -E"),
        "pub -t a/2/x -m two -q 2 -V 5 -D publish user-property k v -D publish content-type text -D publish message-expiry-interval 600",
        "pub -t b -m before -q 1",
        "sub -c -i idle -q 1 -t b -E",
        "pub -t a/3/x -m three -q 2",
    ] {
        client(site, mosquitto.endpoint.port, &format!("{line} {ANNA}")).await.unwrap();
    }
    kill_process(Pid::from_raw(mosquitto.child.id().unwrap().try_into().unwrap()).unwrap(), Signal::TERM)
        .unwrap();
    assert!(mosquitto.child.wait().await.unwrap().success());
    mosquitto.endpoint.port
}

/// The clients do not repeat their subscriptions.
pub(crate) async fn assert_resumed(site: &Site, port: u16) {
    for (line, expected) in [
        ("pub -t b -m new -q 1", ""),
        (&format!("{EARLY} -t unused -C 5 -F %p,%q"), "one,1 two,1 before,1 three,1 new,1"),
        (&format!("{LATE} -t unused -C 2 -F %p,%q,%S,%P,%C"), "two,2,7,k:v,text three,2,7,,"),
        ("sub -c -i idle -q 1 -t unused -C 1", "new"),
        ("sub -t a/# -C 1 -F %t,%p,%r", "a/state,retained,1"),
    ] {
        let output = client(site, port, &format!("{line} {ANNA}")).await.unwrap();
        assert_eq!(output.trim().replace('\n', " "), expected, "{line}");
    }
}

/// curl repeats the request after 503, which a cluster returns during a handover.
async fn post(site: &Site, admin: &Endpoint, file: &str) -> String {
    let url = format!("127.0.0.1:{}/v1/import/mosquitto", admin.port);
    let token = tidemill_testkit::http::admin_token(admin.address()).await;
    let login = token.map(|token| format!("--oauth2-bearer {token} ")).unwrap_or_default();
    run(site, &format!("curl -sS --noproxy * --retry 30 --retry-delay 1 {login}--data-binary @{file} {url}"))
        .await
}

pub(crate) async fn upload(site: &Site, admin: &Endpoint) {
    let started = post(site, admin, "mosquitto.db").await;
    assert!(started.contains("running"), "{started}");
    let finished = || async {
        Ok(Some(get(admin, "/v1/import/mosquitto").await?.1).filter(|body| !body.contains("running")))
    };
    let status = until("the import", Duration::from_secs(90), finished).await.unwrap();
    assert_eq!(
        status,
        r#"{"state":"done","retained":1,"sessions":3,"subscriptions":5,"queued":6,"omitted":{}}"#
    );
    assert!(post(site, admin, "mosquitto.db").await.contains("409"));
}

/// Returns the broker and its config.
async fn import_and_serve(site: &Site, port: u16, flags: &str) -> (Server, String) {
    let command = |line: &str| {
        let mut command = Command::new(binary("tidemill-broker").unwrap());
        command.args(line.split_whitespace()).current_dir(site.path("")).kill_on_drop(true);
        command
    };
    let config = output_of(&mut command(&format!("import mosquitto {port}.conf {flags}"))).await.unwrap();
    site.write("broker.yaml", &config).unwrap();
    (site.serve(&mut command("--config broker.yaml --admin 127.0.0.1:0"), port).await.unwrap(), config)
}

#[tokio::test]
async fn clients_resume_after_the_import_command() {
    let site = Site::create().unwrap();
    let port = write_database(&site).await;

    let (_broker, config) = import_and_serve(&site, port, "--data data").await;

    assert!(config.contains("messages: 1. Sessions: 3. Subscriptions: 5. Queued messages: 6."), "{config}");
    for line in ["sub -t b -E", &format!("{EARLY} -t b -E -u eve -P secret")] {
        let error = client(&site, port, line).await.unwrap_err();
        assert!(format!("{error:#}").contains("not authorised"), "{error:#}");
    }
    assert_resumed(&site, port).await;
}

#[tokio::test]
async fn sessions_in_one_partition_keep_their_own_backlogs() {
    let site = Site::create().unwrap();
    write_database(&site).await;
    let broker = site.broker(serde_json::json!({"embedded": {"partitions": 1}})).await.unwrap();
    let file = std::fs::read(site.path("mosquitto.db")).unwrap();
    std::fs::write(site.path("short.db"), &file[..file.len() - 1]).unwrap();

    assert!(post(&site, broker.admin(), "short.db").await.contains("truncated"));
    assert!(post(&site, broker.admin(), "users").await.contains("not a Mosquitto persistence file"));
    upload(&site, broker.admin()).await;

    assert_resumed(&site, broker.mqtt().port).await;
}

#[tokio::test]
async fn listeners_keep_their_intermediates_and_their_acl() {
    let (site, port, open) = (Site::create().unwrap(), free_port().unwrap(), free_port().unwrap());
    for (name, options) in [
        ("root", ""),
        ("middle", "-CA root.pem -CAkey root.key"),
        ("leaf", "-CA middle.pem -CAkey middle.key -addext subjectAltName=IP:127.0.0.1"),
    ] {
        let key = format!("-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout {name}.key");
        run(&site, &format!("openssl req -x509 {key} -subj /CN={name} -out {name}.pem {options}")).await;
    }
    site.write("cas.pem", &run(&site, "cat root.pem middle.pem").await).unwrap();
    run(&site, "mosquitto_passwd -c -b users anna secret").await;
    site.write("acl", "topic read z").unwrap();
    let conf = format!(
        "per_listener_settings true\nlistener {open} 127.0.0.1\nallow_anonymous true\nlistener {port} 127.0.0.1\n\
         allow_anonymous true\npassword_file users\nacl_file acl\ncertfile leaf.pem\nkeyfile leaf.key\ncafile cas.pem"
    );
    site.write(&format!("{port}.conf"), &conf).unwrap();

    let _broker = import_and_serve(&site, port, "").await;

    client(&site, open, "pub -t z -u factory -m allowed -r -q 1").await.unwrap();
    client(&site, port, "pub --cafile root.pem -t z -m denied -r -q 1").await.unwrap();
    assert_eq!(client(&site, port, "sub --cafile root.pem -t z -C 1").await.unwrap().trim(), "allowed");
}
