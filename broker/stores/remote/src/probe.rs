//! Binds the process to its store, and then checks every second that the store confirms a write.

use crate::adapter::{Call, CallError};
use crate::lane::Lane;
use crate::session::Session;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

const PROBE_EVERY: Duration = Duration::from_secs(1);
const PROBES_PER_INSPECTION: usize = 5;
/// The lanes of a process are deleted when it has not written for this long.
pub(crate) const LANES_EXPIRE: Duration = Duration::from_hours(7 * 24);
/// A process exits before its lanes expire. Without them, it would report a loss that did not occur.
const UNREACHABLE_MAX: Duration = Duration::from_hours(6 * 24);

pub(crate) async fn run(session: Arc<Session>) {
    drop(session.peers.subscribe().wait_for(Option::is_some).await);
    let (mut lane, mut reached) = (Lane::new(&session, Call::PROBE_LANE), None);
    let (history, mut was_failing) = (&session.history, false);
    let mut ticks = tidemill_runtime::tick::every(PROBE_EVERY);
    for round in (0..PROBES_PER_INSPECTION).cycle() {
        ticks.tick().await;
        session.health.start_probe();
        if round == 0 {
            lane.verify().await;
        }
        let error = probe(&mut lane).await.err();
        if error.is_none() && round == lane.session.process as usize % PROBES_PER_INSPECTION {
            lane.increase_heartbeat().await;
        }
        if std::mem::replace(&mut was_failing, error.is_some()) || error.is_some() {
            history.clear();
        }
        let outage = error.clone().or_else(|| history.lasting_failure("read"));
        // A broker whose writes fail keeps its partition groups. A full store needs them to deliver its backlog.
        let failing_write = ["append", "commit"].into_iter().find_map(|name| history.lasting_failure(name));
        session.health.finish_probe(outage.as_ref(), failing_write.as_ref());
        if error.is_none() {
            reached = Some(Instant::now());
        } else if reached.is_some_and(|reached| reached.elapsed() > UNREACHABLE_MAX) {
            session.fail("has been unavailable for 6 days");
        }
    }
}

async fn probe(lane: &mut Lane) -> Result<(), CallError> {
    if lane.session.id().is_none() {
        lane.session.bind().await?;
    }
    let pinged = lane.write("ping", &(), |to, call, ()| to.ping(call)).await;
    // If only a new connection was rejected, the other lanes would continue on their open ones.
    if let Err(CallError::Unusable(_)) = pinged {
        lane.session.reset_connections();
    }
    pinged?;
    // Brokers that start at the same moment can bind before they see each other's store.
    lane.session.check_peers(lane.session.id())
}
