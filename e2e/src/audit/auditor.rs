//! Compares what was sent, acknowledged and delivered, and reports what a broker must not do.

use super::plan::Group;
use super::stream::Stream;
use std::collections::BTreeMap;
use std::mem::discriminant;
use tidemill_testkit::balance::Balance;

/// Of each kind, so that a flood of one hides no other. Further violations are only counted.
const VIOLATIONS_MAX: usize = 20;

/// Something that a broker must not do, and who saw it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Violation {
    /// `count` acknowledged messages that were due to `subscriber` never arrived.
    Lost { subscriber: u32, stream: Stream, count: usize, first: u64 },
    /// The drops that the brokers have counted differ from the messages that are missing.
    Unbalanced { what: String },
    /// A message that must arrive exactly once arrived again.
    Duplicate { subscriber: u32, stream: Stream, sequence: u64, arrivals: u32 },
    /// The message first arrived after a later one of its stream.
    Reordered { subscriber: u32, stream: Stream, sequence: u64, after: u64 },
    /// A subscription got this retained message, although a later one was acknowledged before its SUBSCRIBE.
    StaleRetained { subscriber: u32, stream: Stream, sequence: u64, acknowledged: u64 },
    /// All messages of the stream are acknowledged, and `broker` retains another than the last one, or none.
    WrongRetained { broker: usize, stream: Stream, retained: Option<u64>, last: u64 },
    /// A subscription was not granted, however often the client asked.
    NeverGranted { subscriber: u32, publisher: u32 },
    /// Nobody published the message.
    NeverSent { subscriber: u32, stream: Stream, sequence: u64 },
    /// No subscription of the receiver matches the message.
    NotSubscribed { subscriber: u32, stream: Stream },
    /// The QoS of the delivery is not the lower one of publish and subscription.
    WrongQos { subscriber: u32, stream: Stream, qos: u8 },
    /// The message is not what was published.
    Damaged { subscriber: u32, what: String },
    /// CONNACK says that there is no session although there must be one.
    SessionLost { client: String },
    /// CONNACK says that there is a session although there cannot be one.
    SessionFromNowhere { client: String },
    /// A packet id was used for another message before its exchange was complete.
    PacketIdTaken { subscriber: u32, packet_id: u16 },
    /// A QoS 2 message came again without the DUP flag.
    NotMarkedDup { subscriber: u32, packet_id: u16 },
    /// More messages were in flight than the receive maximum allows.
    BeyondReceiveMaximum { subscriber: u32, outstanding: usize, maximum: u16 },
    /// A Kafka topic has an earlier record of the same publisher in another partition.
    WrongPartition { stream: Stream, sequence: u64 },
    /// A publisher received no acknowledgement, although the broker was running.
    NeverAcknowledged { client: String },
    /// An acknowledgement for nothing in flight, or one that reports a failure.
    WrongAcknowledgement { client: String, what: String },
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Verdict {
    pub acknowledged: usize,
    /// Messages that had to arrive: each acknowledged one counts once per receiver.
    pub due: usize,
    /// Messages that arrived at QoS 1 or 2, including repeats.
    pub arrived: usize,
    /// Repeated deliveries, which QoS 1 allows.
    pub repeated: usize,
    /// In the order in which they were seen; lost messages come last.
    pub violations: Vec<Violation>,
    /// Violations that the list has no room for.
    pub violations_more: usize,
}

#[derive(Debug, Default)]
pub struct Auditor {
    /// For each sequence number, whether the message was acknowledged.
    sent: BTreeMap<Stream, Vec<bool>>,
    subscribers: BTreeMap<u32, Subscriber>,
    /// For each stream, the last message that may be lost.
    forgiven: BTreeMap<Stream, u64>,
    violations: Vec<Violation>,
    violations_more: usize,
}

#[derive(Debug, Default)]
struct Subscriber {
    qos: u8,
    /// Publishers in a SUBSCRIBE that was sent. For each stream, the last message that was acknowledged before that.
    asked: BTreeMap<u32, BTreeMap<Stream, u64>>,
    /// Publishers whose subscription was acknowledged. For each stream, the first message that was sent after that.
    due_from: BTreeMap<u32, BTreeMap<Stream, usize>>,
    arrivals: BTreeMap<Stream, Arrivals>,
}

#[derive(Debug, Default)]
struct Arrivals {
    /// Arrivals of each sequence number.
    counts: Vec<u32>,
    highest: Option<u64>,
}

/// A message that a subscriber's application received.
#[derive(Debug, Clone, Copy)]
pub struct Arrived {
    pub subscriber: u32,
    pub stream: Stream,
    pub sequence: u64,
    /// Of the delivery.
    pub qos: u8,
}

impl Auditor {
    /// Call this before writing a PUBLISH, also when it is repeated. Sequence numbers of a stream have no gaps.
    pub fn record_sent(&mut self, stream: Stream, sequence: u64) {
        let sent = self.sent.entry(stream).or_default();
        let count = sent.len().max(index(sequence) + 1);
        sent.resize(count, false);
    }

    /// Call this on PUBACK, PUBREC and PUBCOMP.
    pub fn record_acknowledged(&mut self, stream: Stream, sequence: u64) {
        let is_acknowledged = self.sent.get_mut(&stream).and_then(|sent| sent.get_mut(index(sequence)));
        *is_acknowledged.expect("what is acknowledged was sent") = true;
    }

    /// Call this before writing a SUBSCRIBE at `qos` to all streams of `publisher`.
    pub fn record_asked(&mut self, subscriber: u32, qos: u8, publisher: u32) {
        let acknowledged =
            self.last_acknowledged().filter(|(stream, _)| stream.publisher == publisher).collect();
        let subscriber = self.subscribers.entry(subscriber).or_default();
        subscriber.qos = qos;
        subscriber.asked.entry(publisher).or_insert(acknowledged);
    }

    /// Call this on the SUBACK: whatever is sent later must arrive.
    pub fn record_subscribed(&mut self, subscriber: u32, publisher: u32) {
        let streams = self.sent.iter().filter(|(stream, _)| stream.publisher == publisher);
        let first_due = streams.map(|(stream, sent)| (*stream, sent.len())).collect();
        let subscriber = self.subscribers.entry(subscriber).or_default();
        subscriber.due_from.entry(publisher).or_insert(first_due);
    }

    /// Call this when a clean session has ended. No message is due to it until it subscribes again.
    pub fn record_session_ended(&mut self, subscriber: u32) {
        self.subscribers.remove(&subscriber);
    }

    /// The messages that are acknowledged by now may be lost.
    pub fn forgive(&mut self) {
        self.forgiven = self.last_acknowledged().collect();
    }

    pub fn record_arrived(&mut self, arrived: Arrived) {
        let Arrived { subscriber: number, stream, sequence, qos } = arrived;
        let is_sent = self.is_sent(stream, sequence);
        let subscriber = self.subscribers.entry(number).or_default();
        let arrivals = subscriber.arrivals.entry(stream).or_default();
        if !is_sent {
            return self.record_violation(Violation::NeverSent { subscriber: number, stream, sequence });
        }
        if arrivals.counts.len() <= index(sequence) {
            arrivals.counts.resize(index(sequence) + 1, 0);
        }
        let count = &mut arrivals.counts[index(sequence)];
        *count += 1;

        let mut found = Vec::new();
        // Exactly once needs QoS 2 for both publish and subscription.
        if *count > 1 && (stream.qos, subscriber.qos) == (2, 2) {
            let arrivals = *count;
            found.push(Violation::Duplicate { subscriber: number, stream, sequence, arrivals });
        }
        // A message sent before the SUBACK may have found no subscription. If it is sent again, it finds one, but
        // arrives after later messages.
        let first_due = subscriber.due_from.get(&stream.publisher);
        let is_due =
            first_due.is_some_and(|first| index(sequence) >= first.get(&stream).copied().unwrap_or(0));
        let is_ordered = is_due && subscriber.qos > 0 && number != Group::InTurn as u32;
        let later = arrivals.highest.filter(|highest| is_ordered && *highest > sequence);
        if let (1, Some(after)) = (*count, later) {
            found.push(Violation::Reordered { subscriber: number, stream, sequence, after });
        }
        arrivals.highest = arrivals.highest.max(Some(sequence));
        if !subscriber.asked.contains_key(&stream.publisher) {
            found.push(Violation::NotSubscribed { subscriber: number, stream });
        }
        if qos != stream.qos.min(subscriber.qos) {
            found.push(Violation::WrongQos { subscriber: number, stream, qos });
        }
        found.into_iter().for_each(|violation| self.record_violation(violation));
    }

    /// Call this instead of [`Self::record_arrived`] for a message that came with the retain flag.
    pub fn record_retained(&mut self, subscriber: u32, stream: Stream, sequence: u64) {
        let asked = self.subscribers.get(&subscriber).and_then(|known| known.asked.get(&stream.publisher));
        let Some(asked) = asked else {
            return self.record_violation(Violation::NotSubscribed { subscriber, stream });
        };
        if !stream.is_retained() || !self.is_sent(stream, sequence) {
            self.record_violation(Violation::NeverSent { subscriber, stream, sequence });
        } else if let Some(acknowledged) = asked.get(&stream).copied().filter(|last| *last > sequence) {
            self.record_violation(Violation::StaleRetained { subscriber, stream, sequence, acknowledged });
        }
    }

    /// Call this with all that `broker` retains while no publish is in flight.
    pub fn record_all_retained(&mut self, broker: usize, found: &BTreeMap<Stream, u64>) {
        for (stream, last) in self.retained() {
            let retained = found.get(&stream).copied();
            if retained != Some(last) {
                self.record_violation(Violation::WrongRetained { broker, stream, retained, last });
            }
        }
    }

    /// The last acknowledged message of each retained stream.
    #[must_use]
    pub fn retained(&self) -> BTreeMap<Stream, u64> {
        self.last_acknowledged().filter(|(stream, _)| stream.is_retained()).collect()
    }

    /// Call this with the drops that the brokers report by cause, after the subscribers have drained their queues.
    pub fn record_drops(&mut self, dropped: BTreeMap<String, u64>) {
        let delivered = self.due().filter(|due| due.arrivals > 0).count() as u64;
        let balance = Balance { due: self.due().count() as u64, delivered, waiting: 0, dropped };
        if let Err(error) = balance.check() {
            self.record_violation(Violation::Unbalanced { what: error.to_string() });
        }
    }

    pub fn record_violation(&mut self, violation: Violation) {
        let of_its_kind =
            self.violations.iter().filter(|known| discriminant(*known) == discriminant(&violation));
        if of_its_kind.count() < VIOLATIONS_MAX {
            // At once, to show after which disaster it came, also if the run ends without a verdict.
            println!("{violation:?}");
            self.violations.push(violation);
        } else {
            self.violations_more += 1;
        }
    }

    /// Number of acknowledged messages that some receiver does not have yet, and of subscriptions that are not granted yet.
    #[must_use]
    pub fn missing(&self) -> usize {
        self.due().filter(|due| due.arrivals == 0).count() + self.never_granted().count()
    }

    /// Compares. Every message that is missing counts as lost.
    #[must_use]
    pub fn verdict(&self) -> Verdict {
        let acknowledged = self.sent.values().flatten().filter(|is_acknowledged| **is_acknowledged).count();
        let counts = || {
            let reliable = self.subscribers.values().filter(|subscriber| subscriber.qos > 0);
            let arrivals = reliable.flat_map(|subscriber| subscriber.arrivals.values());
            arrivals.flat_map(|arrivals| &arrivals.counts).map(|count| usize::try_from(*count).unwrap_or(0))
        };
        let mut lost = BTreeMap::new();
        for Due { subscriber, stream, sequence, .. } in self.due().filter(|due| due.arrivals == 0) {
            let (count, _) = lost.entry((subscriber, stream)).or_insert((0, sequence));
            *count += 1;
        }
        let lost = lost.into_iter().map(|((subscriber, stream), (count, first))| Violation::Lost {
            subscriber,
            stream,
            count,
            first,
        });
        Verdict {
            acknowledged,
            due: self.due().count(),
            arrived: counts().sum(),
            repeated: counts().map(|count| count.saturating_sub(1)).sum(),
            violations: self.violations.iter().cloned().chain(self.never_granted()).chain(lost).collect(),
            violations_more: self.violations_more,
        }
    }

    /// For each sequence number of each stream, whether the message was acknowledged.
    pub(super) fn sent(&self) -> &BTreeMap<Stream, Vec<bool>> {
        &self.sent
    }

    fn is_sent(&self, stream: Stream, sequence: u64) -> bool {
        self.sent.get(&stream).is_some_and(|sent| index(sequence) < sent.len())
    }

    fn last_acknowledged(&self) -> impl Iterator<Item = (Stream, u64)> {
        self.sent.iter().filter_map(|(stream, sent)| {
            Some((*stream, sent.iter().rposition(|is_acknowledged| *is_acknowledged)? as u64))
        })
    }

    fn never_granted(&self) -> impl Iterator<Item = Violation> {
        self.subscribers.iter().flat_map(|(number, subscriber)| {
            let open = subscriber.asked.keys().filter(|asked| !subscriber.due_from.contains_key(asked));
            open.map(|publisher| Violation::NeverGranted { subscriber: *number, publisher: *publisher })
        })
    }

    /// Each acknowledged message, once for each of its receivers at QoS 1 or 2.
    fn due(&self) -> impl Iterator<Item = Due> {
        self.subscribers.iter().filter(|(_, subscriber)| subscriber.qos > 0).flat_map(
            move |(number, subscriber)| {
                let due = subscriber.due_from.iter().flat_map(move |(publisher, first_due)| {
                    let streams = self.sent.iter().filter(move |(stream, _)| stream.publisher == *publisher);
                    streams.map(move |(stream, sent)| {
                        (*stream, sent, first_due.get(stream).copied().unwrap_or_default())
                    })
                });
                due.flat_map(move |(stream, sent, first_due)| {
                    let counts =
                        subscriber.arrivals.get(&stream).map_or(&[][..], |arrivals| &arrivals.counts);
                    let forgiven = self.forgiven.get(&stream).map_or(0, |last| index(*last) + 1);
                    let sent = sent.iter().zip(0_u64..).skip(first_due.max(forgiven));
                    sent.filter(|(is_acknowledged, _)| **is_acknowledged).map(move |(_, sequence)| Due {
                        subscriber: *number,
                        stream,
                        sequence,
                        arrivals: counts.get(index(sequence)).copied().unwrap_or_default(),
                    })
                })
            },
        )
    }
}

/// Audits a Kafka topic or a stream as subscriber 0 at `qos`, with a subscription to all messages. For each sequence
/// number, `sent` has whether the message was acknowledged.
pub(crate) fn audit_stored(
    sent: &BTreeMap<Stream, Vec<bool>>,
    qos: u8,
    stored: impl Iterator<Item = (Stream, u64)>,
) -> Vec<Violation> {
    let mut auditor = Auditor::default();
    for stream in sent.keys() {
        auditor.record_asked(0, qos, stream.publisher);
        auditor.record_subscribed(0, stream.publisher);
    }
    auditor.sent.clone_from(sent);
    for (stream, sequence) in stored {
        auditor.record_arrived(Arrived { subscriber: 0, stream, sequence, qos: qos.min(stream.qos) });
    }
    auditor.verdict().violations
}

struct Due {
    subscriber: u32,
    stream: Stream,
    sequence: u64,
    arrivals: u32,
}

fn index(sequence: u64) -> usize {
    usize::try_from(sequence).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests;
