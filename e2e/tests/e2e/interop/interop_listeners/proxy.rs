//! Behind haproxy. A client may publish only to the topic that is named as its address, which shows what the broker sees.

use serde_json::{Value, json};
use tidemill_e2e::broker::{Broker, free_port};
use tidemill_e2e::site::{HOST, Server, Site, output_of};

const CLIENT: &str = "127.0.0.7";
const CLAIMED: &str = "127.0.0.9";
const ADDRESSES: [&str; 3] = [HOST, CLIENT, CLAIMED];

async fn start_broker(site: &Site, mut listener: Value) -> Broker {
    let rules = ADDRESSES.map(|address| json!({"allow": "publish", "addresses": address, "topics": address}));
    let rules = site.write("rules.yaml", &json!({"rules": rules}).to_string()).unwrap();
    listener["trustedProxies"] = json!([HOST]);
    site.broker(json!({"listeners": [listener], "auth": {"anonymous": true}, "acl": {"files": rules}}))
        .await
        .unwrap()
}

async fn start_haproxy(site: &Site, broker: &Broker, settings: &str) -> Server {
    let port = free_port().unwrap();
    let config = format!(
        "global\nmaxconn 50\nnbthread 1\nlisten mqtt\nbind {HOST}:{port}\ntimeout connect 1m\ntimeout client 1m\n\
         timeout server 1m\nunique-id-format %ci:%cp\n{settings}\nserver broker {HOST}:{}\n",
        broker.mqtt().port
    );
    let config = site.write("haproxy.cfg", &config).unwrap();
    site.serve(site.command("haproxy -db -f").arg(config), port).await.unwrap()
}

#[tokio::test]
async fn rules_see_the_address_in_a_proxy_header_of_version_1_and_2_also_before_tls() {
    for (protocol, more) in [("mqtt", ""), ("mqtts", "--cafile ca.crt")] {
        let site = Site::create().unwrap();
        let mut listener = site.listener(protocol, 0);
        listener["proxyProtocol"] = true.into();
        let broker = start_broker(&site, listener).await;
        for header in ["send-proxy", "send-proxy-v2 proxy-v2-options unique-id,crc32c"] {
            let proxy = start_haproxy(&site, &broker, &format!("default-server {header}")).await;
            for topic in [CLIENT, HOST] {
                let port = proxy.endpoint.port;
                let line = format!(
                    "mosquitto_pub -d -V 5 -h {HOST} -p {port} -A {CLIENT} -q 1 -n -t {topic} {more}"
                );

                let said = output_of(&mut site.command(&line)).await.unwrap();

                assert!(said.contains("received PUBACK"), "{protocol}, {header}: {said}");
                assert_eq!(said.contains("RC:135"), topic != CLIENT, "{protocol}, {header}: {said}");
            }
        }
    }
}

#[tokio::test]
async fn rules_see_the_x_forwarded_for_of_a_trusted_proxy_and_not_that_of_the_client() {
    let site = Site::create().unwrap();
    let broker = start_broker(&site, site.listener("ws", 0)).await;
    let proxy = start_haproxy(&site, &broker, "mode http\noption forwardfor").await;

    for port in [proxy.endpoint.port, broker.mqtt().port] {
        let mut script = site.script("mqttjs/publish.js").unwrap();
        script.args([&format!("ws://{HOST}:{port}/mqtt"), CLIENT, CLAIMED]).args(ADDRESSES);

        assert_eq!(output_of(&mut script).await.unwrap().trim(), CLIENT);
    }
}
