//! Runs one test in two tenants at the same time, or in one tenant. Two runs use the same brokers, client IDs and topics.
//! Without a tenant, the functions of this module leave names unchanged and execute steps immediately.

use std::any::Any;
use std::cell::Cell;
use std::ops::Deref;
use std::rc::Rc;
use tidemill_broker::assembly::Running;
use tidemill_contract::config::{Config, Listener};
use tidemill_core::tenant::Tenant;
use tidemill_core::topic::{TopicFilter, TopicName};
use tokio::sync::Barrier;

/// The first name is a prefix of the second.
pub(super) const NAMES: [&str; 2] = ["t", "t2"];

/// Runs each function without tenants, and also [`in_two_tenants`] or [`in_one_tenant`].
/// The second argument is the flavor of the runtime, or `both_worlds` for one broker and three.
macro_rules! also {
    ($mode:ident, both_worlds: $($test:ident),* $(,)?) => {
        crate::worlds::in_both_worlds!($($test),*);

        mod $mode {$(
            #[tokio::test(flavor = "multi_thread")]
            async fn $test() {
                crate::worlds::IS_CLUSTER.set(true);
                crate::worlds::tenants::$mode(super::$test).await;
            }
        )*}
    };
    ($mode:ident, $flavor:tt: $($test:ident),* $(,)?) => {$(
        mod $test {
            #[tokio::test(flavor = $flavor)]
            async fn without_tenants() {
                Box::pin(super::$test()).await;
            }

            #[tokio::test(flavor = $flavor)]
            async fn $mode() {
                crate::worlds::tenants::$mode(super::$test).await;
            }
        }
    )*};
}
pub(crate) use also;

#[derive(Clone, Default)]
struct Run {
    /// The index of the listener for clients. Listener 0 has no tenant.
    listener: usize,
    /// `None` if there is no second run.
    rendezvous: Option<Rc<Rendezvous>>,
}

struct Rendezvous {
    barrier: Barrier,
    result: Cell<Option<Box<dyn Any>>>,
}

tokio::task_local! {
    static RUN: Run;
}

fn run() -> Run {
    RUN.try_with(Run::clone).unwrap_or_default()
}

pub(crate) async fn in_two_tenants<F: Future<Output = ()>>(test: fn() -> F) {
    let rendezvous = Some(Rc::new(Rendezvous { barrier: Barrier::new(2), result: Cell::new(None) }));
    let run = |listener| RUN.scope(Run { listener, rendezvous: rendezvous.clone() }, Box::pin(test()));
    tokio::join!(run(1), run(2));
}

pub(crate) async fn in_one_tenant<F: Future<Output = ()>>(test: fn() -> F) {
    RUN.scope(Run { listener: 1, rendezvous: None }, Box::pin(test())).await;
}

/// Waits for both runs, executes `step` in one of them, and returns its result to both.
pub(crate) async fn once_async<T: Clone + 'static>(step: impl AsyncFnOnce() -> T) -> T {
    let (Run { listener, rendezvous }, step) = (run(), Box::pin(step()));
    let Some(rendezvous) = rendezvous else { return step.await };
    if rendezvous.barrier.wait().await.is_leader() {
        // A nested step must not wait for the other run.
        let result = RUN.scope(Run { listener, rendezvous: None }, step).await;
        rendezvous.result.set(Some(Box::new(result.clone())));
        rendezvous.barrier.wait().await;
        return result;
    }
    rendezvous.barrier.wait().await;
    *rendezvous.result.take().unwrap().downcast().expect("both runs are at the same step")
}

/// [`once_async`] for a synchronous step.
pub(crate) async fn once<T: Clone + 'static>(step: impl FnOnce() -> T) -> T {
    once_async(async || step()).await
}

/// The number of runs that share the brokers.
pub(crate) fn runs() -> usize {
    1 + usize::from(run().rendezvous.is_some())
}

/// Waits for both runs, reads a broker-wide counter, and divides it by the number of runs.
pub(crate) async fn per_run<T: TryInto<u64>>(counter: impl FnOnce() -> T) -> u64 {
    let (total, runs) = (once(|| counter().try_into().ok().unwrap()).await, runs() as u64);
    assert!(total.is_multiple_of(runs), "the runs have different shares of {total}");
    total / runs
}

/// A temporary file that both runs use.
pub(crate) async fn shared_file(content: &str) -> Rc<tempfile::NamedTempFile> {
    let file = once(|| Rc::new(tempfile::NamedTempFile::new().unwrap())).await;
    once(|| std::fs::write(file.path(), content).unwrap()).await;
    file
}

pub(crate) fn listener() -> usize {
    run().listener
}

pub(crate) fn name() -> Option<&'static str> {
    Some(NAMES[listener().checked_sub(1)?])
}

/// The broker's name for a client ID of this run.
pub(crate) fn session_id(client_id: &str) -> String {
    name().map_or_else(|| client_id.into(), |name| Tenant::new(name).client_id(client_id))
}

/// The broker's name for a topic or filter of this run.
pub(crate) fn mapped(topic: &str) -> String {
    name().map_or_else(|| topic.into(), |name| Tenant::new(name).text(topic))
}

pub(crate) fn mapped_topic(topic: &str) -> TopicName {
    TopicName::parse(mapped(topic)).unwrap()
}

pub(crate) fn mapped_filter(filter: &str) -> TopicFilter {
    TopicFilter::parse(mapped(filter)).unwrap()
}

/// Whether a topic belongs to the tenant of the other run.
pub(crate) fn is_of_other_run(topic: &str) -> bool {
    runs() == 2 && tidemill_core::tenant::split(topic).is_some_and(|(tenant, _)| Some(tenant) != name())
}

/// Parses a config. In a tenant, adds both tenants and assigns all streams to the current tenant.
pub(crate) fn parse_config(yaml: &str) -> Config {
    let mut config: Config = serde_saphyr::from_str(yaml).unwrap();
    if let Some(own) = name() {
        let tenant = |name| format!("{{name: {name}, listeners: {name}, queue: {{ageSecs: 9999}}}}");
        config.tenants.extend(NAMES.map(|name| serde_saphyr::from_str(&tenant(name)).unwrap()));
        config.streams.iter_mut().for_each(|stream| stream.tenant = Some(own.into()));
    }
    for name in config.tenants.iter().flat_map(|tenant| tenant.listeners.clone()) {
        config.listeners.0.push(Listener { name, ..config.listeners.0[0].clone() });
    }
    config
}

/// Waits for the records of the tenants. A test that holds the retained log earlier would block all logins.
pub(crate) async fn until_stored(running: &Running) {
    super::until(|| name().is_none() || running.data_path().gate.tenants().records().len() == NAMES.len())
        .await;
}

/// A broker that both runs use.
#[derive(Clone)]
pub(crate) struct SharedBroker(Rc<Running>);

impl SharedBroker {
    pub(crate) async fn new(running: Running) -> Self {
        until_stored(&running).await;
        Self(Rc::new(running))
    }

    /// Stops the broker when both runs have called this.
    pub(crate) async fn stop(self) {
        if let Some(running) = Rc::into_inner(self.0) {
            Box::pin(running.stop()).await;
        }
        once(|| ()).await;
    }
}

impl Deref for SharedBroker {
    type Target = Running;

    fn deref(&self) -> &Running {
        &self.0
    }
}
