//! Runs one test in two tenants at the same time. Both runs use the same brokers, client IDs and topics.

use super::{Brokers, Cluster, World};
use std::cell::Cell;
use std::rc::Rc;
use tokio::sync::{Barrier, Mutex};

/// The first name is a prefix of the second.
const TENANTS: &str = "tenants: [{name: t, listeners: t, queue: {ageSecs: 9999}}, {name: t2, listeners: t2, queue: {ageSecs: 9999}}]";

struct Run {
    listener: usize,
    /// The number of worlds that this run has started.
    started: Cell<usize>,
    clusters: Rc<Mutex<Vec<Rc<Brokers>>>>,
    /// Pings wait only for the newest cluster, so both runs must move to it together.
    next: Rc<Barrier>,
}

tokio::task_local! {
    static RUN: Rc<Run>;
}

pub(crate) async fn run_twice<F: Future<Output = ()>>(test: fn() -> F) {
    super::IS_CLUSTER.set(true);
    let (clusters, next) = (Rc::default(), Rc::new(Barrier::new(2)));
    let run = |listener| {
        RUN.scope(
            Rc::new(Run {
                listener,
                started: Cell::new(0),
                clusters: Rc::clone(&clusters),
                next: Rc::clone(&next),
            }),
            Box::pin(test()),
        )
    };
    tokio::join!(run(1), run(2));
}

/// `None` outside [`run_twice`].
pub(super) async fn shared_world(yaml: &str) -> Option<World> {
    let run = RUN.try_with(Rc::clone).ok()?;
    run.next.wait().await;
    let (mut clusters, index) = (run.clusters.lock().await, run.started.replace(run.started.get() + 1));
    if clusters.len() == index {
        let cluster = Box::pin(Cluster::start(&format!("{yaml}\n{TENANTS}"))).await;
        clusters.push(World::of(Brokers::Three(cluster)).brokers);
    }
    Some(World::at(Rc::clone(&clusters[index]), run.listener))
}

pub(super) fn session_id(listener: usize, client_id: &str) -> String {
    [["", "$t/t/", "$t/t2/"][listener], client_id].concat()
}
