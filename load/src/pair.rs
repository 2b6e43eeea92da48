//! One publisher and one subscriber of its topic. Both reconnect after a failure.

use crate::client::Client;
use crate::link::{Event, Link};
use crate::messages::{Messages, Stamp};
use crate::publisher::{PENDING_MAX, Publisher};
use crate::sequences::{Position, Sequences};
use crate::subscriber::Subscriber;
use crate::wire::Arrival;
use anyhow::{Error, Result, ensure};
use std::future::poll_fn;
use std::task::Poll;
use std::time::{Duration, Instant};
use tokio::time::{Interval, interval_at};
use tokio_util::sync::CancellationToken;

/// A payload starts with a sequence number and a timestamp.
pub const PAYLOAD_BYTES_MIN: usize = 16;
const WAIT_AFTER_STOP: Duration = Duration::from_secs(3);
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone)]
pub struct Plan {
    pub publisher: Client,
    pub subscriber: Client,
    pub topic: String,
    /// Of the publishes.
    pub qos: u8,
    /// At most `qos`.
    pub subscription_qos: u8,
    pub pace: Pace,
    /// The delay of the first message with [`Pace::Every`].
    pub offset: Duration,
    pub payload_bytes: usize,
    /// How long messages are published.
    pub duration: Duration,
    /// After that, the run ends if no message or acknowledgment arrives for this time.
    pub wait: Duration,
    /// Ends the publishing early, and the run about 3 s later.
    pub stop: CancellationToken,
}

/// When a publisher sends.
#[derive(Debug, Clone, Copy)]
pub enum Pace {
    /// Whenever fewer messages than this are in flight.
    Window(u64),
    /// One message per interval, however many are in flight.
    Every(Duration),
}

/// Times in microseconds. `created` counts from the start of the run, and `latency` from `created`.
#[derive(Debug, Clone, Copy)]
pub struct Timing {
    pub created: u64,
    pub latency: u64,
}

#[derive(Debug)]
pub enum Observation {
    Published,
    /// A message was due, but too many were unacknowledged.
    Skipped,
    Acknowledged(Timing),
    /// The first arrival of a message.
    Received(Timing),
    /// That arrival followed a newer message.
    OutOfOrder,
    Repeated,
    Disconnected(Error),
    /// Lost messages were acknowledged, or sent at QoS 0, and did not arrive.
    Ended {
        lost: u64,
        unacknowledged: u64,
    },
}

pub struct Pair {
    plan: Plan,
    messages: Messages,
    publisher: Publisher,
    subscriber: Subscriber,
    /// The publisher's and the subscriber's.
    links: [Link; 2],
    received: Sequences,
    /// Earlier messages do not occupy the window. Otherwise lost messages would stop the publisher.
    window_start: u64,
    started: Instant,
    /// When a new message or an acknowledgment last arrived.
    last_progress: Duration,
    stopped: Option<Duration>,
}

impl Pair {
    /// Connects both clients and subscribes.
    ///
    /// # Errors
    ///
    /// When the broker is unreachable or rejects a client.
    pub async fn connect(plan: Plan) -> Result<Self> {
        ensure!(plan.payload_bytes >= PAYLOAD_BYTES_MIN, "a payload has at least {PAYLOAD_BYTES_MIN} bytes");
        let subscriber =
            Link::open(plan.subscriber.clone(), Some((plan.topic.clone(), plan.subscription_qos))).await?;
        let links = [Link::open(plan.publisher.clone(), None).await?, subscriber];
        let (publisher, subscriber, received, last_progress) = Default::default();
        let messages =
            Messages { qos: plan.qos, payload_bytes: plan.payload_bytes, ..Messages::to(&plan.topic) };
        Ok(Self {
            plan,
            messages,
            publisher,
            subscriber,
            links,
            received,
            window_start: 0,
            started: Instant::now(),
            last_progress,
            stopped: None,
        })
    }

    /// Publishes for the planned time, and waits for the messages in flight.
    ///
    /// # Errors
    ///
    /// When the broker violates the protocol, or delivers a message that this pair did not publish.
    pub async fn run(mut self, mut observe: impl FnMut(Observation)) -> Result<()> {
        self.started = Instant::now();
        let mut checks = interval_at((self.started + CHECK_INTERVAL).into(), CHECK_INTERVAL);
        let mut ticks = match self.plan.pace {
            Pace::Window(_) => None,
            Pace::Every(interval) => Some(interval_at((self.started + self.plan.offset).into(), interval)),
        };
        loop {
            let now = self.started.elapsed();
            if now < self.plan.duration {
                self.fill_window(now, &mut observe);
            } else if self.is_complete() || now > self.deadline() {
                break;
            } else {
                ticks = None;
            }
            if let Some(connection) = self.links[0].connection() {
                self.publisher.write(&self.messages, &mut connection.output);
            }
            self.wait_for_event(&mut checks, &mut ticks, &mut observe).await;
            self.handle_input(&mut observe)?;
        }
        let completed = self.publisher.completed;
        observe(Observation::Ended {
            lost: self.received.missing_below(completed),
            unacknowledged: self.publisher.created() - completed,
        });
        for link in self.links {
            link.close().await;
        }
        Ok(())
    }

    fn deadline(&self) -> Duration {
        let idle = self.last_progress.max(self.plan.duration) + self.plan.wait;
        self.stopped.map_or(idle, |stopped| idle.min(stopped + WAIT_AFTER_STOP))
    }

    fn is_complete(&self) -> bool {
        let created = self.publisher.created();
        self.publisher.completed == created
            && self.subscriber.unreleased.is_empty()
            && self.received.missing_below(created) == 0
    }

    fn fill_window(&mut self, now: Duration, observe: &mut impl FnMut(Observation)) {
        let Pace::Window(window) = self.plan.pace else { return };
        let delivered = self.received.next.saturating_sub(self.subscriber.unreleased.len() as u64);
        let done = self.publisher.completed.min(delivered.max(self.window_start));
        for _ in self.publisher.created()..done + window.min(PENDING_MAX) {
            observe(self.publish(now));
        }
    }

    fn publish(&mut self, now: Duration) -> Observation {
        if self.publisher.created() - self.publisher.completed >= PENDING_MAX {
            return Observation::Skipped;
        }
        self.publisher.create(micros(now));
        Observation::Published
    }

    async fn wait_for_event(
        &mut self,
        checks: &mut Interval,
        ticks: &mut Option<Interval>,
        observe: &mut impl FnMut(Observation),
    ) {
        poll_fn(|context| {
            let events = self.links.each_mut().map(|link| link.poll(context));
            let mut is_ready = events.iter().any(Poll::is_ready);
            if let Poll::Ready(Event::Reconnected { .. }) = events[0] {
                self.publisher.rewind();
            }
            if let Poll::Ready(Event::Reconnected { session_present: false }) = events[1] {
                self.subscriber.unreleased.clear();
            }
            for event in events {
                if let Poll::Ready(Event::Disconnected(error)) = event {
                    observe(Observation::Disconnected(error));
                }
            }
            if checks.poll_tick(context).is_ready() {
                self.check();
                is_ready = true;
            }
            while let Some(Poll::Ready(due)) = ticks.as_mut().map(|ticks| ticks.poll_tick(context)) {
                if due.into_std() < self.started + self.plan.duration {
                    observe(self.publish(self.started.elapsed()));
                }
                is_ready = true;
            }
            if is_ready { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }

    fn check(&mut self) {
        let now = self.started.elapsed();
        if self.plan.stop.is_cancelled() {
            self.stopped.get_or_insert(now);
            self.plan.duration = self.plan.duration.min(now);
        }
        if now > self.last_progress + CHECK_INTERVAL {
            self.window_start = self.publisher.completed;
        }
        self.links.iter_mut().for_each(|link| link.check_silence(self.started));
    }

    fn handle_input(&mut self, observe: &mut impl FnMut(Observation)) -> Result<()> {
        let now = self.started.elapsed();
        let mut timing = |created| {
            self.last_progress = now;
            Timing { created, latency: micros(now).saturating_sub(created) }
        };
        while let Some(connection) = self.links[0].connection()
            && let Some(packet) = connection.input.next_packet()
        {
            if let Some(created) = self.publisher.handle(packet, &mut connection.output)? {
                observe(Observation::Acknowledged(timing(created)));
            }
        }
        while let Some(connection) = self.links[1].connection()
            && let Some(packet) = connection.input.next_packet()
        {
            let message = self.subscriber.handle(packet, &mut connection.output)?;
            let Some(Arrival { topic, qos, payload, .. }) = message else { continue };
            ensure!(
                topic == self.plan.topic
                    && qos == self.plan.subscription_qos
                    && payload.len() == self.plan.payload_bytes,
                "the subscriber of {:?} received a message with another topic, QoS or size",
                self.plan.topic
            );
            let Stamp { source, sequence, created } = Stamp::read(&payload)?;
            ensure!(
                source == 0 && sequence < self.publisher.created(),
                "another client publishes to {topic:?}"
            );
            match self.received.insert(sequence) {
                Position::Repeated => observe(Observation::Repeated),
                Position::Newest => observe(Observation::Received(timing(created))),
                Position::OutOfOrder => {
                    observe(Observation::Received(timing(created)));
                    observe(Observation::OutOfOrder);
                }
            }
        }
        Ok(())
    }
}

pub(crate) fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}
