//! The pump thread before it uses a producer.

use super::signals::{Cause, Phase};
use super::{Client, Shared};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tidemill_store::AppendError;
use tokio::sync::watch::Sender;

/// Pause between two looks that nobody asked for.
const PAUSE: Duration = Duration::from_secs(1);

/// Returns the first producer when appends may go to the topic. Without a `started` one, it starts one for the first
/// append. The cause requests the replacement of the `started` producer. `None` if the handle is dropped before.
pub(super) fn wait_for_need(
    shared: &Arc<Shared>,
    started: Option<Arc<Client>>,
    closed: &Sender<bool>,
) -> Option<(Arc<Client>, Option<Cause>)> {
    let (mut phase, mut cause) = (Phase::Open, None);
    while phase != Phase::Ended {
        let work = shared.signals.next_work(phase, PAUSE);
        (phase, cause) = (work.phase, work.cause.or(cause));
        for (done, error) in work.answers {
            done(Err(error));
        }
        if let Some(reason) = work.given_up {
            shared.signals.await_append();
            shared.refuse_waiting(&AppendError::ProducerFailed { reason });
        }
        let may_append = phase <= Phase::Closing && shared.is_released.load(Ordering::Acquire);
        if may_append && started.is_some() {
            return started.map(|client| (client, cause));
        }
        if may_append && !shared.congestion.is_empty() {
            match Client::start(shared, 1) {
                Ok(client) => {
                    client.connect(&shared.topic);
                    return Some((client, None));
                }
                Err(error) => shared.diagnosis.lock().failure = Some((Instant::now(), error.to_string())),
            }
        }
        if phase != Phase::Open {
            shared.refuse_waiting(&AppendError::Closed);
            closed.send_replace(true);
        }
    }
    None
}
