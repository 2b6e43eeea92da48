//! TLS with OpenSSL on the other side: its certificates and revocation list, `s_client`, mosquitto's clients, paho-mqtt.

use super::tls_site::openssl;
use bytes::BytesMut;
use serde_json::json;
use tidemill_e2e::broker::Broker;
use tidemill_e2e::mosquitto::Subscriber;
use tidemill_e2e::site::{HOST, Site, output_of};
use tidemill_e2e::wire::Connect;

pub(super) const CONNACK: &str = "\x20\x02\0\0";
const AUTHORITY: &str = "[ca]\ndefault_ca=own\n[own]\ndatabase=index\ncrlnumber=number\ndefault_md=sha256\n\
                         default_crl_days=2\ncertificate=clients.crt\nprivate_key=clients.key\n";

/// A broker that trusts the issuer of the certificates `good` and `revoked`, but not that of `pump-7`. Those named `v1…`
/// are of X.509 version 1, which OpenSSL 3.0 makes if it is given no extensions; they share the key of `good`.
async fn start_with_certificates(site: &Site) -> Broker {
    for (name, text) in [("ca.cnf", AUTHORITY), ("index", ""), ("number", "01\n")] {
        site.write(name, text).unwrap();
    }
    let new = |name| format!("req -x509 -nodes -subj /O=Plant/CN={name} -keyout {name}.key -out {name}.crt");
    let authority =
        |name| format!("{} -subj /CN=Plant -newkey ec -pkeyopt ec_paramgen_curve:P-256", new(name));
    let signed = "-CA clients.crt -CAkey clients.key -addext basicConstraints=CA:false";
    let old = |name, issuer, days| {
        format!("x509 -req -in v1.csr -CA {issuer}.crt -CAkey {issuer}.key -days {days} -out {name}.crt")
    };
    for line in [
        authority("clients"),
        format!("{} -newkey rsa:2048 {signed}", new("good")),
        format!("{} -newkey rsa:2048 {signed}", new("revoked")),
        authority("twin"),
        "req -new -subj /CN=v1 -key good.key -out v1.csr".into(),
        old("v1", "clients", 2),
        old("v1-expired", "clients", -1),
        old("v1-foreign", "twin", 2),
        old("v1-revoked", "clients", 2),
        "ca -config ca.cnf -revoke v1-revoked.crt".into(),
        "ca -config ca.cnf -revoke revoked.crt".into(),
        "ca -config ca.cnf -gencrl -out clients.crl".into(),
    ] {
        openssl(site, &line).await;
    }
    let mut listener = site.listener("mqtts", 0);
    listener["tls"]["caFile"] = site.path("clients.crt").into();
    listener["tls"]["crlFile"] = site.path("clients.crl").into();
    listener["tls"]["userName"] = "commonName".into();
    let rules = site.write("rules.yaml", "rules: [{allow: all, topics: 'up/${username}'}]").unwrap();
    site.broker(json!({"listeners": [listener], "acl": {"files": rules}})).await.unwrap()
}

pub(super) async fn s_client(site: &Site, broker: &Broker, more: &str) -> anyhow::Result<String> {
    // CONNECT and DISCONNECT: the broker then closes, by which time the tickets of TLS 1.3 have come.
    let mut packets = BytesMut::new();
    Connect::idle(4, "openssl").write(&mut packets);
    packets.extend([0xE0, 0]);
    std::fs::write(site.path("packets"), packets).unwrap();
    let port = broker.mqtt().port;
    let line = format!(
        "openssl s_client -connect {HOST}:{port} -CAfile ca.crt -verify_return_error -ign_eof {more}"
    );
    output_of(site.command(&line).stdin(std::fs::File::open(site.path("packets")).unwrap())).await
}

#[tokio::test]
async fn a_certificate_of_version_1_logs_in_unless_it_is_expired_revoked_or_from_a_namesake_of_the_issuer() {
    let site = Site::create().unwrap();
    let broker = start_with_certificates(&site).await;
    let text = output_of(&mut site.command("openssl x509 -text -in v1.crt")).await.unwrap();
    assert!(text.contains("Version: 1"), "{text}");

    for minor in [2, 3] {
        for name in ["v1", "v1-expired", "v1-foreign", "v1-revoked"] {
            let said =
                s_client(&site, &broker, &format!("-tls1_{minor} -cert {name}.crt -key good.key")).await;

            let said = said.unwrap_or_else(|error| error.to_string());
            assert!(said.contains("CONNECTED"), "{said}");
            assert_eq!(said.contains(CONNACK), name == "v1", "{name}, TLS 1.{minor}: {said}");
        }
    }
}

#[tokio::test]
async fn mosquitto_clients_are_the_user_of_their_certificate_unless_it_is_revoked_foreign_or_missing() {
    let site = Site::create().unwrap();
    let broker = start_with_certificates(&site).await;
    let [ca, certificate, key] = ["ca.crt", "good.crt", "good.key"].map(|name| site.path(name));
    let files = ["--cafile", &ca, "--cert", &certificate, "--key", &key];
    let mut reader = Subscriber::start(broker.mqtt(), "up/good", 1, &files).await.unwrap();
    let line = format!(
        "mosquitto_pub -d -h {HOST} -p {} --cafile ca.crt -q 1 -t up/good -m hello",
        broker.mqtt().port
    );
    let publish = async |more| output_of(&mut site.command(&format!("{line} {more}"))).await;

    publish("--cert good.crt --key good.key").await.unwrap();

    assert_eq!(reader.next_message().await.unwrap(), "up/good hello");
    for more in ["--cert revoked.crt --key revoked.key", "--cert pump-7.crt --key pump-7.key", ""] {
        let said = publish(more).await.unwrap_err().to_string();
        assert!(!said.ends_with("hangs") && !said.contains("CONNACK"), "{said}");
    }
}

#[tokio::test]
async fn paho_is_the_user_of_its_certificate_unless_it_is_revoked() {
    let site = Site::create().unwrap();
    let broker = start_with_certificates(&site).await;

    for (name, outcome) in [("good", "echoed\n"), ("revoked", "closed\n")] {
        let mut script = site.script("paho/certificate.py").unwrap();
        let said = output_of(script.args([&broker.mqtt().port.to_string(), name])).await.unwrap();

        assert_eq!(said, outcome.repeat(2), "{}", broker.log().unwrap());
    }
}

#[tokio::test]
async fn openssl_resumes_tls_1_2_and_1_3_at_another_broker_only_if_that_has_the_same_ticket_key() {
    let site = Site::create().unwrap();
    let start = async |key: &str| {
        let mut listener = site.listener("mqtts", 0);
        listener["tls"]["ticketKeyFile"] = site.path(key).into();
        site.broker(json!({"listeners": [listener]})).await.unwrap()
    };
    for key in ["shared", "other"] {
        output_of(&mut site.command(&format!("openssl rand -out {key} 32"))).await.unwrap();
    }
    let (first, second, stranger) = (start("shared").await, start("shared").await, start("other").await);

    for minor in [2, 3] {
        for (broker, session, outcome) in
            [(&first, "out", "New"), (&second, "in", "Reused"), (&stranger, "in", "New")]
        {
            let said =
                s_client(&site, broker, &format!("-tls1_{minor} -sess_{session} session")).await.unwrap();

            assert!(said.contains(&format!("\n{outcome}, TLSv1.{minor},")), "not {outcome}: {said}");
            assert!(said.contains(CONNACK), "no CONNACK: {said}");
        }
    }
}
