//! Files, tokens and decisions.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

mod calls;
mod files;
mod index;
mod oracle;
mod providers;
mod tokens;

use tidemill_access::client::Client;
use tidemill_access::policy::{Act, Policy, Request, Rights};
use tidemill_access::rules::RuleSet;
use tidemill_core::packet::QoS;

fn policy(yaml: &str) -> Policy {
    Policy {
        files: vec![RuleSet::compile(&serde_saphyr::from_str(yaml).unwrap(), "f").unwrap()],
        ..Policy::default()
    }
}

fn client(user: Option<&str>, client_id: &str) -> Client {
    Client { user: user.map(Into::into), client_id: client_id.into(), ..Client::default() }
}

fn may(rights: &Rights, act: Act, topic: &str) -> bool {
    rights.decide(Request { act, topic, qos: QoS::AtLeastOnce, retain: false }).is_allowed
}
