//! Clients announce their requests, so that publishes and faults occur shortly before and after them.

use crate::scenario::between;
use fastrand::Rng;
use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::mpsc::{Receiver, Sender, channel};
use tokio::sync::watch;
use tokio::task::spawn_local;
use tokio::time::sleep;

/// The number of publishes before a request, and the number after it.
const PUBLISHES: usize = 3;

#[derive(Clone, Default)]
pub(crate) struct Requests {
    publishers: Rc<RefCell<Vec<Sender<&'static str>>>>,
    /// The broker of the last request.
    broker: watch::Sender<usize>,
}

impl Requests {
    /// The caller must publish one message to each topic that it receives.
    pub(crate) fn add_publisher(&self) -> Receiver<&'static str> {
        let (sender, receiver) = channel(PUBLISHES);
        self.publishers.borrow_mut().push(sender);
        receiver
    }

    /// Announces a request that affects `topic`. Returns the time after which the client must send it.
    pub(crate) fn announce(&self, broker: usize, topic: &'static str, random: &mut Rng) -> Duration {
        self.broker.send_replace(broker);
        let lead = between(random, 20, 600);
        let mut delays = Vec::new();
        for _ in 0..PUBLISHES {
            delays.push(lead.mul_f64(1.0 - random.f64().powi(2)));
            delays.push(lead + between(random, 5, 5_000));
        }
        self.publish_after(delays, topic, random);
        lead
    }

    /// Reports the response to a request that affects `topic`.
    pub(crate) fn report_response(&self, topic: &'static str, random: &mut Rng) {
        self.publish_after(vec![Duration::ZERO, between(random, 10, 500)], topic, random);
    }

    /// Waits for the next announcement, and returns its broker.
    pub(crate) async fn next(&self) -> usize {
        let mut broker = self.broker.subscribe();
        broker.changed().await.expect("`self` has the sender");
        *broker.borrow()
    }

    /// One publisher sends all messages, so that a later delivery proves the loss of an earlier message.
    fn publish_after(&self, delays: Vec<Duration>, topic: &'static str, random: &mut Rng) {
        let Some(publisher) = random.choice(self.publishers.borrow().iter()).cloned() else { return };
        for delay in delays {
            let publisher = publisher.clone();
            spawn_local(async move {
                sleep(delay).await;
                let _ = publisher.send(topic).await;
            });
        }
    }
}
