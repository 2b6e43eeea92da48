//! Third-party clients: paho-mqtt, MQTT.js and mosquitto's, in each version of MQTT that they speak. The test file that
//! includes this suite supplies the `World` that they connect to.
//!
//! The checks for paho-mqtt and MQTT.js are written in their own languages, in `e2e/interop`.

use super::World;
use std::time::Duration;
use tidemill_e2e::mosquitto::{Subscriber, publish};
use tidemill_e2e::site::Site;
use tokio::process::Command;

/// The slowest script waits about 40 s in total for expiries and keep alives.
const SCRIPT_LIMIT: Duration = Duration::from_secs(240);

/// Runs a script of `e2e/interop` in a new world. It must report how many checks passed, and that none failed.
async fn run_checks(script: &str, version: &str) {
    let world = World::start().await;
    let (site, endpoint) = (Site::create().unwrap(), world.mqtt());
    let command =
        site.script(script).unwrap().args([&endpoint.host, &endpoint.port.to_string(), version]).output();
    let output = tokio::time::timeout(SCRIPT_LIMIT, command).await.expect("the script hangs").unwrap();

    let said = String::from_utf8_lossy(&output.stdout);
    let complained = String::from_utf8_lossy(&output.stderr);
    println!("{script} {version}:\n{said}");
    let verdict = said.lines().last().unwrap_or_default();
    assert!(
        output.status.success() && verdict.ends_with(" passed, 0 failed") && !verdict.starts_with("0 "),
        "{script} {version}: {}\n{said}\n{complained}",
        output.status,
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn paho_mqtt_gets_what_it_expects_in_mqtt_3_1() {
    run_checks("paho/run.py", "3.1").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn paho_mqtt_gets_what_it_expects_in_mqtt_3_1_1() {
    run_checks("paho/run.py", "3.1.1").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn paho_mqtt_gets_what_it_expects_in_mqtt_5() {
    run_checks("paho/run.py", "5").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn mqtt_js_gets_what_it_expects_in_mqtt_3_1() {
    run_checks("mqttjs/run.js", "3.1").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn mqtt_js_gets_what_it_expects_in_mqtt_3_1_1() {
    run_checks("mqttjs/run.js", "3.1.1").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn mqtt_js_gets_what_it_expects_in_mqtt_5() {
    run_checks("mqttjs/run.js", "5").await;
}

const MOSQUITTO_VERSIONS: [&str; 3] = ["mqttv31", "mqttv311", "mqttv5"];

/// The arguments that make a session of this version persistent.
fn persistent(version: &str) -> Vec<&str> {
    let mut arguments = vec!["-V", version, "-i", version, "-c"];
    if version == "mqttv5" {
        arguments.extend(["-x", "600"]);
    }
    arguments
}

#[tokio::test(flavor = "multi_thread")]
async fn mosquitto_clients_pass_messages_of_every_qos_and_size_in_every_version() {
    let world = World::start().await;
    let folder = tempfile::tempdir().unwrap();
    let large = "größer als ein Puffer ".repeat(30_000);
    let file = folder.path().join("large");
    std::fs::write(&file, &large).unwrap();
    for version in MOSQUITTO_VERSIONS {
        for qos in 0..3 {
            let topic = format!("m/{version}/{qos}/straße/🌊");
            let more = ["-V", version];
            let mut reader = Subscriber::start(world.mqtt(), &topic, qos, &more).await.unwrap();

            publish(world.mqtt(), &topic, "small", qos, &more).await.unwrap();
            assert_eq!(reader.next_message().await.unwrap(), format!("{topic} small"));

            let from_file = ["-V", version, "-f", file.to_str().unwrap()];
            publish_as(&world, &topic, qos, &from_file).await;
            assert_eq!(reader.next_message().await.unwrap(), format!("{topic} {large}"));
        }
    }
}

/// Like `publish`, with the message from a source other than `-m`.
async fn publish_as(world: &World, topic: &str, qos: u8, more: &[&str]) {
    let port = world.mqtt().port.to_string();
    let command = Command::new("mosquitto_pub")
        .args(["-h", &world.mqtt().host, "-p", &port, "-t", topic, "-q", &qos.to_string()])
        .args(more)
        .kill_on_drop(true)
        .output();
    let output = tokio::time::timeout(Duration::from_secs(30), command).await.unwrap().unwrap();
    assert!(output.status.success(), "mosquitto_pub {more:?}: {output:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mosquitto_sub_that_comes_back_gets_what_it_missed_in_every_version() {
    let world = World::start().await;
    for version in MOSQUITTO_VERSIONS {
        let topic = format!("{version}/x");
        let filter = format!("{version}/#");
        let first = Subscriber::start(world.mqtt(), &filter, 2, &persistent(version)).await.unwrap();
        first.kill().await.unwrap();
        for qos in [1, 2] {
            publish(world.mqtt(), &topic, &qos.to_string(), qos, &["-V", version]).await.unwrap();
        }

        let mut again = Subscriber::start(world.mqtt(), &filter, 2, &persistent(version)).await.unwrap();

        assert_eq!(again.next_message().await.unwrap(), format!("{topic} 1"));
        assert_eq!(again.next_message().await.unwrap(), format!("{topic} 2"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mosquitto_sub_gets_the_retained_message_and_the_will_of_a_lost_client_in_every_version() {
    let world = World::start().await;
    for version in MOSQUITTO_VERSIONS {
        let topic = format!("{version}/x");
        let will = [
            "-V",
            version,
            "--will-topic",
            &topic,
            "--will-payload",
            "lost",
            "--will-retain",
            "--will-qos",
            "2",
        ];
        let lost = Subscriber::start(world.mqtt(), "x", 0, &will).await.unwrap();
        let mut live = Subscriber::start(world.mqtt(), &topic, 2, &["-V", version]).await.unwrap();
        publish(world.mqtt(), &topic, "online", 1, &["-V", version, "-r"]).await.unwrap();
        assert_eq!(live.next_message().await.unwrap(), format!("{topic} online"));

        lost.kill().await.unwrap();

        assert_eq!(live.next_message().await.unwrap(), format!("{topic} lost"));
        let mut late =
            Subscriber::start(world.mqtt(), &format!("{version}/+"), 1, &["-V", version]).await.unwrap();
        assert_eq!(late.next_message().await.unwrap(), format!("{topic} lost"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn two_mosquitto_subs_share_a_subscription_in_every_version() {
    let world = World::start().await;
    for version in MOSQUITTO_VERSIONS {
        let topic = format!("{version}/x");
        let more = ["-V", version];
        let filter = format!("$share/g/{version}/#");
        let mut members = [
            Subscriber::start(world.mqtt(), &filter, 1, &more).await.unwrap(),
            Subscriber::start(world.mqtt(), &filter, 1, &more).await.unwrap(),
        ];
        for number in 0..10 {
            publish(world.mqtt(), &topic, &number.to_string(), 1, &more).await.unwrap();
        }

        let [first, second] = &mut members;
        let mut got = Vec::new();
        for _ in 0..10 {
            let message = tokio::select! {
                message = first.next_message() => message,
                message = second.next_message() => message,
            };
            got.push(message.unwrap().replace(&format!("{topic} "), "").parse::<u32>().unwrap());
        }

        got.sort_unstable();
        assert_eq!(got, (0..10).collect::<Vec<_>>(), "{version}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn properties_pass_from_mosquitto_pub_to_mosquitto_sub() {
    let world = World::start().await;
    let format = ["-V", "mqttv5", "-F", "%t|%p|%C|%R|%D|%P|%E"];
    let mut reader = Subscriber::start(world.mqtt(), "p", 1, &format).await.unwrap();
    let sent = [
        "-V mqttv5 -D publish content-type text/plain -D publish response-topic answers",
        "-D publish correlation-data 42 -D publish user-property k v -D publish user-property k w",
        "-D publish message-expiry-interval 1000",
    ];
    let sent: Vec<_> = sent.iter().flat_map(|line| line.split(' ')).collect();

    publish(world.mqtt(), "p", "x", 1, &sent).await.unwrap();

    let got = reader.next_message().await.unwrap();
    assert!(
        ["p|x|text/plain|answers|42|k:v k:w|1000", "p|x|text/plain|answers|42|k:v k:w|999"]
            .contains(&got.as_str()),
        "{got}"
    );
}
