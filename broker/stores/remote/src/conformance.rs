//! The tests that every adapter passes on its real server. See [`crate::adapter_conformance!`].

pub mod calls;
pub mod cleaning;
pub(crate) mod faults;
pub mod retries;

pub use tidemill_store::{index_conformance, log_conformance};

use crate::adapter::Adapter;
use crate::{RemoteStore, Settings};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tidemill_contract::admin::store::{StoreState, StoreStatus};
use tidemill_core::partition::Partitioning;
use tidemill_store::conformance::{Handles, Store, within};

/// Generates the tests of the store contract and of the adapter contract.
///
/// `$open` may await. It returns an adapter for an unused store, and a value that keeps the server running.
#[macro_export]
macro_rules! adapter_conformance {
    ($open:expr) => {
        $crate::conformance::log_conformance!($crate::conformance::Fixture::new($open));
        $crate::conformance::index_conformance!($crate::conformance::Fixture::new($open));
        $crate::adapter_conformance!(@tests $open, tokio::test(flavor = "multi_thread", worker_threads = 2);
            calls: a_repeated_or_delayed_append_is_stored_once
            calls: a_repeated_or_delayed_commit_is_applied_once
            calls: a_lane_detects_a_rollback_and_another_epoch
            calls: a_store_is_created_and_replaced_once
            calls: a_record_is_rewritten_once_and_the_offsets_continue
            calls: pages_respect_their_limits
            retries: appends_with_lost_responses_are_stored_once_at_the_reported_offsets
            retries: fences_and_commits_with_lost_responses_take_effect
            retries: the_largest_record_key_and_value_are_stored
            retries: a_large_state_is_loaded_completely
            cleaning: one_record_remains_of_a_retained_topic_that_was_set_10_000_times
            cleaning: a_lagging_broker_can_append_to_a_deleted_stream_until_it_is_cleaned
        );
        $crate::adapter_conformance!(@tests $open, tokio::test;
            calls: a_delayed_fence_does_not_replace_a_later_owner
        );
    };
    (@tests $open:expr, $runtime:meta; $($part:ident: $test:ident)*) => {
        $(
            #[$runtime]
            async fn $test() {
                let fixture = $crate::conformance::Fixture::new($open);
                $crate::conformance::$part::$test(&fixture).await;
            }
        )*
    };
}

/// One store and its brokers. The brokers send no hints to each other.
pub struct Fixture {
    adapter: Arc<dyn Adapter>,
    brokers: Mutex<Vec<Arc<RemoteStore>>>,
    _server: Box<dyn Send + Sync>,
}

impl Fixture {
    pub fn new((adapter, server): (Arc<dyn Adapter>, impl Send + Sync + 'static)) -> Self {
        Self { adapter, brokers: Mutex::default(), _server: Box::new(server) }
    }
}

impl Store for Fixture {
    fn partitioning(&self) -> Partitioning {
        settings().partitioning
    }

    fn open(&self) -> BoxFuture<'_, Handles> {
        Box::pin(async {
            let broker = start(Arc::clone(&self.adapter), settings()).await;
            self.brokers.lock().push(Arc::clone(&broker));
            Handles::of(broker).await
        })
    }

    fn restart(&self) -> BoxFuture<'_, Handles> {
        self.brokers.lock().clear();
        self.open()
    }
}

pub(crate) fn settings() -> Settings {
    Settings::new("test", "test-0", Partitioning::new(4, 2).expect("two groups of two partitions"))
}

/// Starts a broker, and waits until it uses the store.
pub(crate) async fn start(adapter: Arc<dyn Adapter>, settings: Settings) -> Arc<RemoteStore> {
    let store = RemoteStore::start(adapter, settings);
    store.set_peer_ids(Vec::new());
    wait_for_state(&store, StoreState::Reached).await;
    store
}

pub(crate) async fn wait_for_state(store: &RemoteStore, state: StoreState) -> StoreStatus {
    let mut status = store.status();
    match tokio::time::timeout(Duration::from_secs(120), status.wait_for(|now| now.state == state)).await {
        Ok(Ok(status)) => status.clone(),
        Ok(Err(_)) | Err(_) => panic!("expected {state:?}, found {:?}", *store.status().borrow()),
    }
}

/// Repeats `check` until it is true.
pub(crate) async fn eventually(what: &str, mut check: impl AsyncFnMut() -> bool) {
    let mut ticks = tokio::time::interval(Duration::from_millis(100));
    within(what, async {
        while !check().await {
            ticks.tick().await;
        }
    })
    .await;
}
