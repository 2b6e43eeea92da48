//! 100 rules that are all about the client, of which the last ones allow its messages.

use super::client::Transport;
use super::traffic::nanos_per_message;
use crate::table::{Figure, order};
use anyhow::{Result, ensure};
use serde_json::json;
use std::hint::black_box;
use std::time::{Duration, Instant};
use tidemill_access::client::{Client, Grant};
use tidemill_access::known::KnownTopics;
use tidemill_access::policy::{Act, Policy, Request, Rights};
use tidemill_access::rules::RuleSet;
use tidemill_core::packet::QoS;
use tidemill_e2e::site::Site;

pub(super) async fn run(site: &Site, number: u32, duration: Duration) -> Result<Vec<Figure>> {
    let mut rules: Vec<_> =
        (0..98).map(|n| json!({"deny": "all", "topics": format!("bench/+/secret-{n}")})).collect();
    rules.push(json!({"allow": "publish", "topics": "bench/${clientid}/#"}));
    rules.push(json!({"allow": "subscribe", "topics": "bench/#"}));
    let file = json!({"rules": rules});
    let configs = [json!({}), json!({"acl": {"files": site.write("rules.yaml", &file.to_string())?}})];
    let mut nanos = [0.0; 2];
    for index in order(number) {
        let broker = site.broker(configs[index].clone()).await?;
        nanos[index] =
            nanos_per_message(&Transport::plain(broker.mqtt().port), duration, || broker.cpu_micros())?;
    }
    let files = vec![RuleSet::compile(&serde_json::from_value(file)?, "rules")?];
    let client = Client { client_id: "p1".into(), ..Client::default() };
    let rights = Policy { files, ..Policy::default() }.rights_of(&client, &Grant::default());
    Ok(vec![
        Figure::new("ns per check of one known topic", nanos_per_check(&rights, 1, 2_000_000)?),
        Figure::new("ns per check of a hundred topics in turn", nanos_per_check(&rights, 100, 5_000)?),
        Figure::new("ns per check of a new topic", nanos_per_check(&rights, 20_000, 1)?),
        Figure::new("broker CPU ns per message, no rules", nanos[0]),
        Figure::new("broker CPU ns per message, 100 rules", nanos[1]),
        Figure::new("ns more per message, for publish and receive", nanos[1] - nanos[0]),
    ])
}

/// Checks as a connection does, without a broker.
fn nanos_per_check(rights: &Rights, count: u32, rounds: u32) -> Result<f64> {
    let topics: Vec<_> = (0..count).map(|number| format!("bench/p1/temperature-{number}")).collect();
    let (mut known, started) = (KnownTopics::default(), Instant::now());
    for topic in (0..rounds).flat_map(|_| &topics) {
        let request =
            Request { act: Act::Publish, topic: black_box(topic), qos: QoS::AtMostOnce, retain: false };
        if !known.allows(request) {
            ensure!(rights.decide(request).is_allowed, "{topic} is denied");
            known.remember(request);
        }
    }
    Ok(started.elapsed().as_secs_f64() * 1e9 / f64::from(count * rounds))
}
