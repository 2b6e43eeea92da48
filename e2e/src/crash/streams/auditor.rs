//! Checks what the clients of a stream saw.

#[cfg(test)]
mod tests;

use crate::audit::{Stream, auditor};
use crate::streams::Delivered;
use anyhow::{Context, Result};
use std::collections::{BTreeMap, BTreeSet};

pub(super) const READERS: usize = 2;
/// The clients of each consumer.
pub(super) const CONSUMERS: [usize; 2] = [1, 2];
pub(super) const SENDERS: [Way; 8] =
    [Way::Http, Way::Qos1, Way::Qos2, Way::Http, Way::Qos1, Way::Qos2, Way::Http, Way::Http];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Way {
    /// With idempotency keys.
    Http,
    Qos1,
    Qos2,
}

/// A message. Each sender has a topic, and so a key, of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Sent {
    pub(super) sender: usize,
    pub(super) sequence: usize,
}

impl Sent {
    pub(super) fn topic(self) -> String {
        format!("crash/{}", self.sender)
    }

    /// An idempotency key has the guarantee of QoS 2.
    fn stream(self) -> Stream {
        Stream {
            publisher: self.sender as u32,
            qos: if SENDERS[self.sender] == Way::Qos1 { 1 } else { 2 },
            topic: 0,
        }
    }

    /// `None` is `untilAcked`.
    pub(super) fn deliveries(self) -> Option<usize> {
        [Some(1), Some(2), None][self.sequence % 3].filter(|_| SENDERS[self.sender] == Way::Http)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Stamped {
    pub(super) timestamp: String,
    pub(super) sent: Sent,
}

pub(super) fn parse_all(messages: &[Delivered]) -> Result<Vec<Stamped>> {
    let parse = |one: &Delivered| {
        let sender =
            one.topic.strip_prefix("crash/")?.parse().ok().filter(|sender| *sender < SENDERS.len())?;
        let sent = Sent { sender, sequence: one.payload.parse().ok()? };
        Some(Stamped { timestamp: one.timestamp.clone(), sent })
    };
    messages.iter().map(|one| parse(one).with_context(|| format!("nobody has sent {one:?}"))).collect()
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Violation {
    /// The stream has lost, repeated or reordered the messages of a sender.
    Stored(auditor::Violation),
    TimestampTwice(Stamped),
    OutOfOrder(Stamped),
    /// A client was told of it, but the stream does not have it under this timestamp.
    NotInStream(Stamped),
    ReadTwice(Stamped),
    NotRead(Stamped),
    TooOften(Stamped),
    AfterAck(Stamped),
    /// `untilAcked`, and no longer offered.
    NotAcked(Stamped),
    /// More messages of `1` and n have never come than fit the answers that were lost.
    NeverOffered {
        missing: usize,
        doubtful: usize,
    },
}

#[derive(Default)]
pub(super) struct Auditor {
    /// With the timestamp that the sender was told.
    acknowledged: BTreeMap<Sent, Option<String>>,
    readers: [Seen; READERS],
    consumers: [Consumer; CONSUMERS.len()],
}

#[derive(Default)]
struct Seen {
    times: BTreeMap<Stamped, usize>,
    /// The highest timestamp of each sender.
    newest: [String; SENDERS.len()],
}

impl Seen {
    /// Returns how often it has come now, and whether it is the newest of its sender.
    fn add(&mut self, message: &Stamped) -> (usize, bool) {
        let times = self.times.entry(message.clone()).or_default();
        *times += 1;
        let newest = &mut self.newest[message.sent.sender];
        let is_newest = *newest < message.timestamp;
        if is_newest {
            newest.clone_from(&message.timestamp);
        }
        (*times, is_newest)
    }
}

#[derive(Default)]
struct Consumer {
    seen: Seen,
    /// With the number of messages that were acknowledged before it.
    acked: BTreeMap<Stamped, usize>,
    /// Messages that lost answers may have had.
    doubtful: usize,
}

impl Auditor {
    pub(super) fn record_sent(&mut self, sent: Sent, timestamp: Option<String>) {
        self.acknowledged.insert(sent, timestamp);
    }

    pub(super) fn acknowledged(&self) -> usize {
        self.acknowledged.len()
    }

    pub(super) fn record_read(&mut self, reader: usize, answer: &[Stamped]) -> Result<(), Violation> {
        check_sorted(answer)?;
        answer.iter().try_for_each(|message| match self.readers[reader].add(message) {
            (1, true) => Ok(()),
            (1, false) => Err(Violation::OutOfOrder(message.clone())),
            _ => Err(Violation::ReadTwice(message.clone())),
        })
    }

    /// How many messages a consumer has acknowledged.
    pub(super) fn acked(&self, consumer: usize) -> usize {
        self.consumers[consumer].acked.len()
    }

    /// `acked_before` is [`Self::acked`] as it was before the request: an answer can cross a later acknowledgement.
    pub(super) fn record_taken(
        &mut self,
        consumer: usize,
        acked_before: usize,
        answer: &[Stamped],
    ) -> Result<(), Violation> {
        check_sorted(answer)?;
        let Consumer { seen, acked, .. } = &mut self.consumers[consumer];
        for message in answer {
            let (times, is_newest) = seen.add(message);
            if message.sent.deliveries().is_some_and(|most| times > most) {
                return Err(Violation::TooOften(message.clone()));
            }
            if acked.get(message).is_some_and(|number| *number < acked_before) {
                return Err(Violation::AfterAck(message.clone()));
            }
            // The answers to several clients can overtake each other.
            if times == 1 && !is_newest && CONSUMERS[consumer] == 1 {
                return Err(Violation::OutOfOrder(message.clone()));
            }
        }
        Ok(())
    }

    pub(super) fn record_acked(&mut self, consumer: usize, message: Stamped) {
        let number = self.acked(consumer);
        self.consumers[consumer].acked.entry(message).or_insert(number);
    }

    /// An answer with up to `messages` may be lost.
    pub(super) fn doubt(&mut self, consumer: usize, messages: usize) {
        self.consumers[consumer].doubtful += messages;
    }

    /// The same for each client of each consumer.
    pub(super) fn doubt_all(&mut self, messages: usize) {
        for (consumer, clients) in CONSUMERS.iter().enumerate() {
            self.doubt(consumer, clients * messages);
        }
    }

    /// The sequence behind the newest message of `sender` that every consumer has had.
    pub(super) fn consumed(&self, sender: usize) -> usize {
        let newest = |one: &Consumer| {
            let message = one.seen.times.keys().rfind(|message| message.sent.sender == sender);
            message.map_or(0, |message| message.sent.sequence + 1)
        };
        self.consumers.iter().map(newest).min().unwrap_or(0)
    }

    /// Compares everything with the whole `stream`, when readers and consumers should be at its end.
    pub(super) fn violations(&self, stream: &[Stamped]) -> Vec<Violation> {
        let mut found = self.check_stored(stream);
        let stored: BTreeSet<_> = stream.iter().collect();
        let told = self.acknowledged.iter();
        let told =
            told.filter_map(|(sent, timestamp)| Some(Stamped { timestamp: timestamp.clone()?, sent: *sent }));
        let seen = self.readers.iter().chain(self.consumers.iter().map(|consumer| &consumer.seen));
        let told = told.chain(seen.flat_map(|seen| seen.times.keys().cloned()));
        found.extend(told.filter(|message| !stored.contains(message)).map(Violation::NotInStream));
        for reader in &self.readers {
            let unread = stream.iter().filter(|message| !reader.times.contains_key(message));
            found.extend(unread.cloned().map(Violation::NotRead));
        }
        let (limited, until_acked): (Vec<_>, Vec<_>) =
            stream.iter().partition(|message| message.sent.deliveries().is_some());
        for Consumer { seen, acked, doubtful } in &self.consumers {
            let open = until_acked.iter().filter(|message| !acked.contains_key(message));
            found.extend(open.map(|message| Violation::NotAcked((*message).clone())));
            let missing = limited.iter().filter(|message| !seen.times.contains_key(message)).count();
            found.extend(
                (missing > *doubtful).then_some(Violation::NeverOffered { missing, doubtful: *doubtful }),
            );
        }
        found
    }

    fn check_stored(&self, stream: &[Stamped]) -> Vec<Violation> {
        let mut sent: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for one in self.acknowledged.keys() {
            let of_sender = sent.entry(one.stream()).or_default();
            of_sender.resize(one.sequence, false);
            of_sender.push(true);
        }
        let stored = stream.iter().map(|message| (message.sent.stream(), message.sent.sequence as u64));
        let found = auditor::audit_stored(&sent, 2, stored).into_iter().map(Violation::Stored);
        let mut timestamps = BTreeSet::new();
        let repeated = stream.iter().filter(|&message| !timestamps.insert(&message.timestamp));
        found.chain(repeated.cloned().map(Violation::TimestampTwice)).collect()
    }
}

fn check_sorted(answer: &[Stamped]) -> Result<(), Violation> {
    let unsorted = answer.windows(2).find(|pair| pair[0].timestamp >= pair[1].timestamp);
    unsorted.map_or(Ok(()), |pair| Err(Violation::OutOfOrder(pair[1].clone())))
}
