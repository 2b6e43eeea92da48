//! The cost of TLS, WebSocket and ACL rules.

use super::logins::{self, PASSWORD, sha512};
use super::memory::anonymous_bytes;
use crate::clients::{clean, server, subscriber, with_login};
use crate::cpu::Cpu;
use crate::pairs::saturated;
use crate::runner::Load;
use crate::servers::{Brokers, Run, single_threaded};
use crate::table::Figures;
use anyhow::{Result, ensure};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore};
use serde_json::{Value, json};
use std::hint::black_box;
use std::time::Instant;
use tidemill_access::client::{Client, Grant};
use tidemill_access::known::KnownTopics;
use tidemill_access::policy::{Act, Policy, Request};
use tidemill_access::rules::RuleSet;
use tidemill_core::packet::QoS;
use tidemill_load::client::Server;
use tidemill_load::inbox::{Inbox, Order};
use tidemill_load::messages::Messages;
use tidemill_load::pair::PAYLOAD_BYTES_MIN;
use tidemill_load::peer::Peer;

/// Every handshake is a full one. The client presents its certificate if the listener requests one.
pub(crate) fn tls(run: &Run, server: Server) -> Result<Server> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(run.site.path("ca.crt"))?)?;
    let chain = vec![CertificateDer::from_pem_file(run.site.path("pump-7.crt"))?];
    let mut config = ClientConfig::builder_with_provider(rustls::crypto::ring::default_provider().into())
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_client_auth_cert(chain, PrivateKeyDer::from_pem_file(run.site.path("pump-7.key"))?)?;
    config.resumption = rustls::client::Resumption::disabled();
    Ok(Server { tls: Some(config.into()), ..server })
}

/// Saturated pairs at QoS 0. The CPU time excludes the handshakes.
pub(crate) async fn transports(run: &Run) -> Result<Figures> {
    let mut figures = Vec::new();
    for (name, protocol) in
        [("broker CPU ns per message, TLS", "mqtts"), ("broker CPU ns per message, WebSocket", "ws")]
    {
        let broker = run.standalone(json!({"listeners": [run.site.listener(protocol, 0)]})).await?;
        let (mut brokers, plain) = (Brokers::of([&broker])?, server(broker.mqtt()));
        brokers.servers =
            vec![if protocol == "ws" { Server { websocket: true, ..plain } } else { tls(run, plain)? }];
        figures.push((name, saturated(0).measure(&brokers, run.duration).await?.cpu_micros * 1e3));
    }
    Ok(figures)
}

/// Checks one topic as a connection does, without a broker. All 100 rules apply to the client.
pub(crate) async fn cached_check(run: &Run) -> Result<Figures> {
    let mut rules: Vec<_> =
        (0..98).map(|n| json!({"deny": "all", "topics": format!("bench/+/secret-{n}")})).collect();
    rules.push(json!({"allow": "publish", "topics": "bench/${clientid}/#"}));
    rules.push(json!({"allow": "subscribe", "topics": "bench/#"}));
    let files = vec![RuleSet::compile(&serde_json::from_value(json!({"rules": rules}))?, "rules")?];
    let client = Client { client_id: "p1".into(), ..Client::default() };
    let rights = Policy { files, ..Policy::default() }.rights_of(&client, &Grant::default());
    let (checks, mut known, started) = (run.size(2_000_000), KnownTopics::default(), Instant::now());
    for _ in 0..checks {
        let topic = black_box("bench/p1/temperature-0");
        let request = Request { act: Act::Publish, topic, qos: QoS::AtMostOnce, retain: false };
        if !known.allows(request) {
            ensure!(rights.decide(request).is_allowed, "{topic} is denied");
            known.remember(request);
        }
    }
    Ok(vec![("ns per check of one known topic", started.elapsed().as_secs_f64() * 1e9 / checks as f64)])
}

const USER: &str = "site00099-a";
const CLIENT_ID: &str = "c00099";

/// `count` rules, in which `N` is replaced by their number. A rule that begins with `topic` has the format of Mosquitto.
/// With `N` in its condition, only rule 99 applies to the client.
pub(crate) fn large_acl(rule: &'static str, count: u64) -> impl Load {
    async move |run: &Run| {
        let broker = run.standalone(single_threaded(write_acl(run, rule, count)?)).await?;
        let (pid, server) = (broker.process_id()?, with_login(&server(broker.mqtt()), USER, PASSWORD));
        let topics = if rule.matches('N').count() > 1 { 99..100 } else { 0..count };
        let (topics, mut figures) =
            (Vec::from_iter(topics.map(|number| format!("t/{number:05}"))), Vec::new());
        // Earlier rounds stay connected, so that their memory is not reused.
        let mut idle = Vec::new();
        for _ in 0..run.size(15) {
            for (name, used) in
                [("CPU µs per message, 100 topics", 100), ("CPU µs per message, all topics", topics.len())]
            {
                figures
                    .push((name, message_cpu_micros(&server, pid, &topics[..used.min(topics.len())]).await?));
            }
            let users = std::iter::repeat_n(USER.to_owned(), 100);
            figures.push(("CPU µs per login", logins::cpu_micros(&broker, CLIENT_ID, users).await?));
            let before = anonymous_bytes(pid)?;
            for _ in 0..400 {
                idle.push(Peer::connect(&clean(&server, format!("c{:05}", 100 + idle.len()))).await?);
            }
            figures.push(("KiB per connection", (anonymous_bytes(pid)? - before) / 400.0 / 1024.0));
        }
        Ok(figures)
    }
}

fn write_acl(run: &Run, rule: &str, count: u64) -> Result<Value> {
    let rules: String = (0..count).map(|number| rule.replace('N', &format!("{number:05}")) + "\n").collect();
    let users = run.site.write("users", &format!("{USER}:{}\n", sha512(PASSWORD.as_bytes(), &[0; 16])))?;
    let mut config = json!({"auth": {"passwordFiles": [users]}});
    if rule.starts_with("topic") {
        config["auth"]["mosquitto"] =
            json!({"aclFile": run.site.write("rules", &format!("user {USER}\n{rules}"))?});
    } else {
        let rules = format!("rules:\n{rules}- {{allow: subscribe, topics: 't/#'}}\n");
        config["acl"] = json!({"files": [run.site.write("rules", &rules)?]});
    }
    Ok(config)
}

/// One client publishes batches of 100 messages at QoS 0, and receives them itself.
async fn message_cpu_micros(server: &Server, pid: u32, topics: &[String]) -> Result<f64> {
    let inbox = Inbox::new(Order::Strict, PAYLOAD_BYTES_MIN);
    let mut peer = subscriber(&clean(server, CLIENT_ID), "t/#", 0, (&inbox, 0)).await?;
    let batch = Messages {
        topics: topics.into(),
        qos: 0,
        payload_bytes: PAYLOAD_BYTES_MIN,
        count: 100,
        ..Messages::to("")
    };
    let (batch, cpu) = (batch.in_batches(100), Cpu::start(&[pid])?);
    while peer.published() < 10_000 {
        peer.publish(&batch).await?;
        peer.receive(peer.published()).await?;
    }
    cpu.micros_per(peer.published())
}
