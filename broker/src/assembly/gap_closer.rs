//! Closes the clean sessions that may have missed messages of a peer. The rate is limited, so that the clients do not all
//! reconnect at once.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tidemill_core::packet::ReasonCode;
use tidemill_server::mailbox::{CloseReason, Mailbox};
use tokio::sync::Notify;
use tokio::task::JoinSet;

/// 500 connections a second.
const BATCH: usize = 10;
const PAUSE: Duration = Duration::from_millis(20);

#[derive(Default)]
pub(super) struct GapCloser {
    /// By mailbox id, so a connection is in it at most once.
    waiting: Mutex<BTreeMap<u64, Weak<Mailbox>>>,
    added: Notify,
}

impl GapCloser {
    /// The closer works until `tasks` is dropped.
    pub(super) fn start(tasks: &mut JoinSet<()>) -> Arc<Self> {
        let closer = Arc::new(Self::default());
        tasks.spawn(Arc::clone(&closer).run());
        closer
    }

    /// Deliveries stop at once.
    pub(super) fn add(&self, mailboxes: &[Arc<Mailbox>]) {
        mailboxes.iter().for_each(|mailbox| mailbox.note_gap());
        self.waiting.lock().extend(mailboxes.iter().map(|mailbox| (mailbox.id(), Arc::downgrade(mailbox))));
        self.added.notify_one();
    }

    async fn run(self: Arc<Self>) {
        loop {
            self.added.notified().await;
            while self.close_batch() > 0 {
                tokio::time::sleep(PAUSE).await;
            }
        }
    }

    fn close_batch(&self) -> usize {
        let next = || self.waiting.lock().pop_first();
        let open = std::iter::from_fn(next).filter_map(|(_, mailbox)| mailbox.upgrade());
        let reason = CloseReason::Broker(ReasonCode::IMPLEMENTATION_SPECIFIC_ERROR);
        open.take(BATCH).inspect(|mailbox| mailbox.close(reason)).count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidemill_core::message::Message;
    use tidemill_core::packet::QoS;
    use tidemill_core::topic::TopicName;
    use tidemill_metrics::Metrics;
    use tidemill_server::mailbox::{Flush, LiveDelivery, MailboxContext, MailboxLimits, WriteBatch};

    #[tokio::test(start_paused = true)]
    async fn deliveries_stop_at_once_and_500_connections_are_closed_in_a_second() {
        let metrics = Metrics::new().unwrap();
        let context = Arc::new(MailboxContext {
            limits: MailboxLimits { messages: 20, bytes: usize::MAX }.into(),
            metrics: metrics.clone(),
            control: None,
            may_acknowledge: Box::new(|| true),
        });
        let new = |_| Mailbox::new(Arc::clone(&context), Flush::Probe(Arc::default()));
        let mailboxes: Vec<_> = (0..1_001).map(new).collect();
        let (with_gap, mut tasks) = (&mailboxes[..1_000], JoinSet::new());
        let closed = || mailboxes.iter().filter(|mailbox| mailbox.closing().is_some()).count();

        GapCloser::start(&mut tasks).add(with_gap);

        let message = Arc::new(Message::clearing(TopicName::parse("t").unwrap(), 0));
        let mut batch = WriteBatch::begin(&metrics);
        for mailbox in &mailboxes[999..] {
            let (qos, retain) = (QoS::AtLeastOnce, false);
            mailbox.deliver(LiveDelivery { message: &message, qos, retain, identifiers: None }, &mut batch);
        }
        batch.finish();
        assert_eq!((mailboxes[999].load(), mailboxes[1_000].load()), (0, 1));
        tokio::time::sleep(Duration::from_millis(990)).await;
        assert_eq!(closed(), 500);
        tokio::time::sleep(Duration::from_secs(2)).await;
        assert_eq!(closed(), 1_000);
    }
}
