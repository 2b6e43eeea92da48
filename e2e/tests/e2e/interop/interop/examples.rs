//! Runs the programs of `docs/examples/clients` as `docs/mqtt/examples.md` describes.

use futures::future::join_all;
use serde_json::json;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;
use tidemill_e2e::broker::Broker;
use tidemill_e2e::environment::interop;
use tidemill_e2e::site::{HOST, Site, output_of};
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};

const LINE_LIMIT: Duration = Duration::from_secs(60);

const CREATED: &str = "connected, session created";
const RESUMED: &str = "connected, session resumed";
const SUBSCRIBED: &str = "subscribed to sensors/#";
const TOPIC: &str = "sensors/room-1";

#[derive(Clone, Copy)]
struct Example {
    interpreter: &'static str,
    file: &'static str,
}

const PYTHON: Example = Example { interpreter: "python3", file: "client.py" };
const JAVASCRIPT: Example = Example { interpreter: "node", file: "client.js" };

impl Example {
    fn command(self, url: &str) -> Command {
        let installed = interop().unwrap();
        let mut command = Command::new(self.interpreter);
        for name in ["MQTT_CLIENT_ID", "MQTT_USERNAME", "MQTT_PASSWORD", "MQTT_CA_FILE"] {
            command.env_remove(name);
        }
        command
            .arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/examples/clients").join(self.file))
            .env("MQTT_URL", url)
            .env("PYTHONPATH", installed.join("python"))
            .env("PYTHONDONTWRITEBYTECODE", "1")
            .env("NODE_PATH", installed.join("node_modules"))
            .stdin(Stdio::null())
            .kill_on_drop(true);
        command
    }
}

/// A running `subscribe` command. Its standard error is that of the test.
struct Subscriber {
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Subscriber {
    fn start(mut command: Command) -> Self {
        let mut child = command.args(["subscribe", "sensors/#"]).stdout(Stdio::piped()).spawn().unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        Self { child, lines }
    }

    async fn next_line(&mut self) -> String {
        let line = tokio::time::timeout(LINE_LIMIT, self.lines.next_line()).await;
        line.expect("the subscriber printed nothing in time").unwrap().expect("the subscriber exited")
    }

    async fn expect_lines(&mut self, expected: &[&str]) {
        for line in expected {
            assert_eq!(self.next_line().await, *line);
        }
    }
}

fn url_of(scheme: &str, broker: &Broker) -> String {
    format!("{scheme}://{HOST}:{}", broker.mqtt().port)
}

async fn publish(mut command: Command, message: &str) -> anyhow::Result<String> {
    output_of(command.args(["publish", TOPIC, message])).await
}

async fn check_offline_delivery(example: Example) {
    let site = Site::create().unwrap();
    let broker = site.broker(json!({})).await.unwrap();
    let url = url_of("mqtt", &broker);
    let mut first = Subscriber::start(example.command(&url));
    first.expect_lines(&[CREATED, SUBSCRIBED]).await;
    first.child.kill().await.unwrap();

    assert_eq!(publish(example.command(&url), "21.5").await.unwrap(), format!("{CREATED}\npublished\n"));

    let mut second = Subscriber::start(example.command(&url));
    second.expect_lines(&[RESUMED]).await;
    // The queued message can arrive before or after the SUBACK.
    let mut lines = [second.next_line().await, second.next_line().await];
    lines.sort();
    assert_eq!(lines, ["received sensors/room-1: 21.5", SUBSCRIBED]);

    assert_eq!(publish(example.command(&url), "22.0").await.unwrap(), format!("{RESUMED}\npublished\n"));
    second.expect_lines(&["received sensors/room-1: 22.0"]).await;
}

async fn check_reconnect(example: Example) {
    let site = Site::create().unwrap();
    let mut broker = site.broker(json!({})).await.unwrap();
    let url = url_of("mqtt", &broker);
    let mut subscriber = Subscriber::start(example.command(&url));
    subscriber.expect_lines(&[CREATED, SUBSCRIBED]).await;

    // A crash closes the socket. A graceful shutdown sends DISCONNECT first.
    broker.kill_and_restart().await.unwrap();
    subscriber.expect_lines(&[RESUMED, SUBSCRIBED]).await;
    broker.terminate_and_restart().await.unwrap();
    subscriber.expect_lines(&[RESUMED, SUBSCRIBED]).await;

    publish(example.command(&url), "21.5").await.unwrap();
    subscriber.expect_lines(&["received sensors/room-1: 21.5"]).await;
}

async fn check_tls_and_password(example: Example) {
    let site = Site::create().unwrap();
    let users = site.write("users", include_str!("../../../../interop/mosquitto/passwords")).unwrap();
    let config = json!({"listeners": [site.listener("mqtts", 0)], "auth": {"passwordFiles": [users]}});
    let broker = site.broker(config).await.unwrap();
    let url = url_of("mqtts", &broker);
    let with_password = |password: &str| {
        let mut command = example.command(&url);
        command.env("MQTT_CA_FILE", site.path("ca.crt"));
        command.env("MQTT_USERNAME", "pump-7").env("MQTT_PASSWORD", password);
        command
    };
    let mut subscriber = Subscriber::start(with_password("spring-tide"));
    subscriber.expect_lines(&[CREATED, SUBSCRIBED]).await;

    let rejected = publish(with_password("wrong"), "0").await.unwrap_err().to_string();
    assert!(rejected.to_lowercase().contains("bad user name or password"), "{rejected}");
    let untrusted = publish(example.command(&url), "0").await.unwrap_err().to_string();
    assert!(untrusted.contains("cannot connect: ") && untrusted.contains("certificate"), "{untrusted}");

    publish(with_password("spring-tide"), "21.5").await.unwrap();
    subscriber.expect_lines(&["received sensors/room-1: 21.5"]).await;
}

#[tokio::test]
async fn both_examples_receive_a_message_that_was_published_while_they_were_offline() {
    join_all([PYTHON, JAVASCRIPT].map(check_offline_delivery)).await;
}

#[tokio::test]
async fn both_examples_resume_their_sessions_after_a_broker_restart() {
    join_all([PYTHON, JAVASCRIPT].map(check_reconnect)).await;
}

#[tokio::test]
async fn both_examples_verify_the_certificate_and_authenticate_with_a_password() {
    join_all([PYTHON, JAVASCRIPT].map(check_tls_and_password)).await;
}
