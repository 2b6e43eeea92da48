//! Generates scripts whose result does not depend on timing. Each topic has one publisher. Its subscriptions either
//! exist from the start, or are ordered with its messages by the packet order of one connection.

use tidemill_e2e::random::Numbers;

pub(super) const CLIENTS: usize = 8;
/// The start of topics whose retained copies are not compared.
pub(super) const CHANGING: &str = "changing/";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Traffic {
    /// Short sequences of SUBSCRIBE, UNSUBSCRIBE and PUBLISH, and requests to other clients.
    Pipelines,
    /// Fewer of those, between thousands of publishes.
    Bursts,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Profile {
    pub(super) is_v5: bool,
    pub(super) is_clean: bool,
    /// The pause after each read from the socket.
    pub(super) pause_ms: u64,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Action {
    Subscribe { qos: u8 },
    Unsubscribe,
    Publish { qos: u8, retain: bool, number: u32 },
}

#[derive(Debug, Clone)]
pub(super) struct Step {
    /// Without the prefix of the script.
    pub(super) topic: String,
    pub(super) action: Action,
}

pub(super) struct Script {
    /// The start of all client IDs and topics.
    pub(super) prefix: String,
    pub(super) profiles: [Profile; CLIENTS],
    /// The filters of each client before the first round, with their QoS.
    pub(super) subscriptions: [Vec<(String, u8)>; CLIENTS],
    /// In a round, all clients send their steps concurrently.
    pub(super) rounds: Vec<[Vec<Step>; CLIENTS]>,
}

impl Script {
    pub(super) fn generate(seed: u64, traffic: Traffic) -> Self {
        let mut random = Numbers::new(seed);
        // Each combination of version and session type has a fast and a slow reader.
        let profiles: [Profile; CLIENTS] = std::array::from_fn(|index| Profile {
            is_v5: index & 1 != 0,
            is_clean: index & 2 != 0,
            pause_ms: if index & 4 == 0 { 0 } else { random.one_of(&[1, 3, 10]) },
        });
        let subscriptions = std::array::from_fn(|index| {
            vec![(format!("request/{index}/#"), 1), ("burst/#".to_owned(), random.one_of(&[1, 2]))]
        });
        let sequences = if traffic == Traffic::Bursts { 3 } else { 20 };
        let mut rounds = Vec::new();
        for round in 0..2 {
            let mut parts: [Vec<_>; CLIENTS] = std::array::from_fn(|index| {
                (0..sequences).map(|part| sequence(&mut random, &format!("{index}-{round}-{part}"))).collect()
            });
            if traffic == Traffic::Bursts {
                for (qos, count) in [(0, 1_500), (1, 5_000), (2, 200)] {
                    // The rounds alternate between publishers with MQTT 3.1.1 and 5.
                    let publisher = 2 * random.below(CLIENTS / 2) + round;
                    let publish = |number| Step {
                        topic: format!("burst/{round}/{qos}"),
                        action: Action::Publish { qos, retain: false, number },
                    };
                    parts[publisher].insert(random.below(sequences), (0..count).map(publish).collect());
                }
            }
            rounds.push(parts.map(|parts| parts.concat()));
        }
        // The last responses arrive in this round.
        rounds.push(Default::default());
        Self { prefix: format!("{traffic:?}{seed}/"), profiles, subscriptions, rounds }
    }

    /// The first actions on a topic, for a report.
    pub(super) fn first_actions(&self, topic: &str) -> Vec<Action> {
        let steps = self.rounds.iter().flatten().flatten();
        steps.filter(|step| step.topic == topic).map(|step| step.action).take(5).collect()
    }
}

/// A request, or random packets for a new topic. Both omit QoS 2, because MQTT lets a broker forward such a message at
/// either PUBLISH or PUBREL.
fn sequence(random: &mut Numbers, name: &str) -> Vec<Step> {
    if random.once_in(4) {
        let (responder, qos) = (random.below(CLIENTS), random.one_of(&[0, 1]));
        return vec![
            Step { topic: format!("response/{responder}/{name}"), action: Action::Subscribe { qos: 1 } },
            Step {
                topic: format!("request/{responder}/{name}"),
                action: Action::Publish { qos, retain: false, number: 0 },
            },
        ];
    }
    let count = random.one_of(&[2, 3, 4, 5]);
    let action = |number| match random.below(6) {
        0 | 1 => Action::Subscribe { qos: random.qos() },
        2 => Action::Unsubscribe,
        _ => Action::Publish { qos: random.one_of(&[0, 1]), retain: random.once_in(4), number },
    };
    let actions: Vec<_> = (0..count).map(action).collect();
    let mut later = actions.iter().skip_while(|action| !matches!(action, Action::Subscribe { .. })).skip(1);
    let is_stable = later.all(|action| matches!(action, Action::Publish { retain: false, .. }));
    let prefix = if is_stable { "stable/" } else { CHANGING };
    actions.into_iter().map(|action| Step { topic: format!("{prefix}{name}"), action }).collect()
}
