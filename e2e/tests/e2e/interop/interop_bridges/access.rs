//! TLS, passwords and the ACL of the remote broker.

use super::*;
use crate::client::publish;
use crate::kafka::kafka_bridges::fixture::send_packet;
use tidemill_core::packet::{PublishPacket, PublishProperties};
use tidemill_e2e::broker::free_port;
use tidemill_e2e::site::output_of;

#[tokio::test]
async fn the_bridge_reports_wrong_credentials_and_reads_the_corrected_files() {
    let (site, other, port) = (Site::create().unwrap(), Site::create().unwrap(), free_port().unwrap());
    output_of(&mut site.command("mosquitto_passwd -c -b passwords site secret")).await.unwrap();
    let settings = format!(
        "allow_anonymous true\npassword_file passwords\nlistener {port} {HOST}\ncafile ca.crt\n\
         certfile {HOST}.crt\nkeyfile {HOST}.key\nrequire_certificate true"
    );
    let remote = site.mosquitto(&settings).await.unwrap();
    let mut there = subscriber(&remote.endpoint, "#").await;
    let mut bridge = bridge(port, "5");
    bridge["mqtt"] = json!({
        "url": format!("mqtts://{HOST}:{port}"), "clientId": CLIENT_ID, "stateTopic": "state",
        "username": "site", "passwordFile": site.write("password", "wrong").unwrap(),
        "tls": {
            "caFile": other.path("ca.crt"),
            "certificateFile": site.path("pump-7.crt"), "keyFile": site.path("pump-7.key"),
        },
    });
    let local = Fixture::start(&[bridge]).await;
    let mut check = local.check_bridge(NAME, "up");
    wait_for_error(&local, "TLS failed: invalid peer certificate").await;
    std::fs::copy(site.path("ca.crt"), other.path("ca.crt")).unwrap();
    wait_for_error(&local, "rejected the connection: 0x87").await;
    assert!(output_of(&mut check).await.unwrap_err().to_string().contains("0x87"));
    site.write("password", "secret\n").unwrap();
    assert_eq!(next(&mut there).await, "state 1 retained");

    // A takeover by the check would change the state topic.
    output_of(&mut check).await.unwrap();
    let (mut here, payload) = (subscriber(local.broker.mqtt(), "#").await, "x".repeat(500_000));
    send(&mut here, "up", &payload).await;
    assert!(next(&mut there).await == format!("up {payload}"));
    send(&mut there, "down", &payload).await;
    assert!(next(&mut here).await == format!("down {payload}"));
}

#[tokio::test]
async fn a_denied_message_blocks_outbound_messages_only_with_on_denied_retry() {
    let (_site, remote) = mosquitto_with_acl("topic readwrite up/allowed\ntopic readwrite down\n").await;
    let mut bridge = bridge(remote.endpoint.port, "5");
    bridge["mqtt"]["onDenied"] = "retry".into();
    let local = start(&bridge).await;
    let (mut here, mut there) = subscribers(&local, &remote.endpoint).await;
    send(&mut here, "up/denied", "1").await;
    wait_for_error(&local, "up/denied: the remote broker rejected the message: 0x87").await;
    send(&mut here, "up/allowed", "2").await;
    send(&mut there, "down", "3").await;
    assert_eq!(next(&mut here).await, "down 3");
    local.wait_for(NAME, |status| status.backlog == 2 && status.dead_letters.is_empty()).await;
    there.round_trip().await.unwrap();
    assert_eq!(there.take_deliveries(), []);

    bridge["mqtt"]["onDenied"].take();
    local.set_bridges(&[bridge.clone()]);
    assert_eq!(next(&mut there).await, "up/allowed 2");
    wait_for_dead_letter(&local, "up/denied", "0x87").await;
    local.wait_until_running(NAME).await;

    (bridge["out"][0]["topic"], bridge["mqtt"]["stateTopic"]) = ("up/allowed".into(), "up/allowed".into());
    local.set_bridges(&[bridge]);
    assert_eq!(next(&mut there).await, "up/allowed 1 retained");
    assert_eq!(local.bridges_command(&["resend", NAME]).await["changed"], 1);
    assert_eq!(next(&mut there).await, "up/allowed 1");
}

#[tokio::test]
async fn check_bridge_keeps_the_session_if_the_remote_broker_replaces_the_client_id() {
    for version in ["3.1.1", "5"] {
        let port = free_port().unwrap();
        let (_site, remote) =
            mosquitto(&format!("listener {port} {HOST}\nuse_username_as_clientid true")).await;
        let mut bridge = bridge(port, version);
        bridge["mqtt"]["username"] = json!("site");
        let mut local = start(&bridge).await;
        local.broker.kill().await.unwrap();
        send(&mut subscriber(&remote.endpoint, "up").await, "down", "queued").await;

        output_of(&mut local.check_bridge(NAME, "up")).await.unwrap();
        start(&bridge).await.wait_for_metric(NAME, "received_total", |count| count > 0.0).await;
    }
}

#[tokio::test]
async fn openssl_accepts_certificates_without_extensions_and_still_verifies_them() {
    let (site, port, misnamed) = (Site::create().unwrap(), free_port().unwrap(), free_port().unwrap());
    let run = async |line: String| output_of(&mut site.command(&line)).await.unwrap();
    let request = "openssl req -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";
    run(format!("{request} -x509 -subj /CN=root -keyout root.key -out root.pem")).await;
    let mut settings = "allow_anonymous true\n".to_owned();
    for (port, name) in [(port, HOST), (misnamed, "other")] {
        run(format!("{request} -subj /CN={name} -keyout {port}.key -out csr")).await;
        run(format!("openssl x509 -req -in csr -CA root.pem -CAkey root.key -out {port}.pem")).await;
        settings += &format!("listener {port} {HOST}\ncertfile {port}.pem\nkeyfile {port}.key\n");
        settings += "cafile root.pem\nrequire_certificate true\n";
    }
    let remote = site.mosquitto(&settings).await.unwrap();
    let with = |port: u16, ca: &str, mut tls: Value| {
        tls["caFile"] = site.path(ca).into();
        if tls["library"] == "openssl" {
            tls["certificateFile"] = site.path(&format!("{port}.pem")).into();
            tls["keyFile"] = site.path(&format!("{port}.key")).into();
        }
        let mut bridge = bridge(port, "5");
        (bridge["mqtt"]["url"], bridge["mqtt"]["tls"]) = (format!("mqtts://{HOST}:{port}").into(), tls);
        bridge
    };
    let (openssl, any_name) =
        (json!({"library": "openssl"}), json!({"library": "openssl", "verifyHostname": false}));

    let local = start(&with(port, "root.pem", openssl.clone())).await;
    let (mut here, mut there) = subscribers(&local, &remote.endpoint).await;
    let payload = "x".repeat(900_000);
    send(&mut here, "up", &payload).await;
    assert!(next(&mut there).await == format!("up {payload}"));
    send(&mut there, "down", &payload).await;
    assert!(next(&mut here).await == format!("down {payload}"));

    for (bridge, expected) in [
        (with(port, "root.pem", json!({})), "mqtt.tls.library"),
        (with(misnamed, "root.pem", openssl), "set mqtt.tls.verifyHostname"),
        (with(misnamed, "ca.crt", any_name.clone()), "invalid peer certificate"),
        (with(misnamed, "root.pem", any_name), "login: accepted"),
    ] {
        local.set_bridges(&[bridge]);
        let output =
            output_of(&mut local.check_bridge(NAME, "up")).await.unwrap_or_else(|error| error.to_string());
        assert!(output.contains(expected) && !output.contains("OtherError"), "{output}");
    }
}

#[tokio::test]
async fn an_expired_dead_letter_is_not_deleted_by_a_resend() {
    let (_site, remote) = mosquitto_with_acl("topic readwrite down\n").await;
    let local = start(&bridge(remote.endpoint.port, "5")).await;
    let properties = PublishProperties { message_expiry_secs: Some(10), ..PublishProperties::default() };
    let packet = PublishPacket {
        properties: Some(Box::new(properties)),
        retain: true,
        ..publish("up", b"1", Some(1))
    };
    send_packet(&mut local.client("pump").await, packet).await;
    wait_for_dead_letter(&local, "up", "0x87").await;
    local.broker.wait_for_response("/v1/retained/up", 404).await.unwrap();

    assert_eq!(local.bridges_command(&["resend", NAME]).await["changed"], 0);
    assert_eq!(local.bridges_command(&["dead-letters", NAME]).await["messages"][0]["topic"], "up");
}

#[tokio::test]
async fn a_retained_value_does_not_overtake_the_messages_of_a_held_route() {
    let (_site, remote) = mosquitto("").await;
    let mut bridge = bridge(remote.endpoint.port, "5");
    bridge["out"].as_array_mut().unwrap().push(json!({"filter": "held", "topic": "held", "held": true}));
    let mut local = start(&bridge).await;
    let (mut here, mut there) =
        (subscriber(local.broker.mqtt(), "down").await, subscriber(&remote.endpoint, "#").await);
    for payload in ["1", "2", "3"] {
        retain(&mut here, "held", payload).await;
    }
    send(&mut here, "up", "passes").await;
    assert_eq!(next(&mut there).await, "up passes");
    let mut there = subscriber(&remote.endpoint, "held").await;

    bridge["out"][1]["held"] = false.into();
    local.restart_with(&[bridge]).await;

    for payload in ["1", "2", "3"] {
        assert_eq!(next(&mut there).await, format!("held {payload} retained"));
    }
}

#[tokio::test]
async fn denied_messages_of_the_retained_store_and_of_the_buffer_are_set_aside() {
    let (_site, remote) = mosquitto_with_acl("topic readwrite down/#\ntopic readwrite up/allowed\n").await;
    let mut there = subscriber(&remote.endpoint, "up/allowed").await;
    let local = Fixture::start(&[]).await;
    let mut here = subscriber(local.broker.mqtt(), "down").await;
    retain(&mut here, "up/retained", "1").await;
    let mut bridge = bridge(remote.endpoint.port, "5");
    bridge["mqtt"]["onDenied"] = "retry".into();
    local.set_bridges(&[bridge]);
    wait_for_error(&local, "0x87").await;
    send(&mut here, "up/buffered", "2").await;
    send(&mut here, "up/allowed", "3").await;

    local.set_aside(NAME, "up/retained").await;
    local.set_aside(NAME, "up/buffered").await;
    assert_eq!(next(&mut there).await, "up/allowed 3");
    local.wait_until_running(NAME).await;
    let kept = local.bridges_command(&["dead-letters", NAME]).await;
    assert_eq!(kept["messages"].as_array().unwrap().len(), 2, "{kept}");
}
