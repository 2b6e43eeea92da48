//! An adapter that replaces the responses of another adapter with errors.

use crate::adapter::{
    Adapter, Append, Call, CallError, Changes, Connection, Expiry, Inspection, LastCommit, LogInfo,
    LogPartition, Ownership, Page, Progress, Read, Reply, StatePage, StoreRecord, StoredBlock,
};
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use tidemill_core::partition::{Offset, Partition, PartitionGroup, Partitioning};
use tidemill_store::Bounds;

pub(crate) struct Lossy<T> {
    inner: T,
    /// The methods whose next response is lost.
    armed: Arc<Mutex<BTreeSet<&'static str>>>,
}

impl Lossy<Arc<dyn Adapter>> {
    pub(crate) fn new(inner: &Arc<dyn Adapter>) -> Arc<Self> {
        Arc::new(Self { inner: Arc::clone(inner), armed: Arc::default() })
    }

    /// Runs `action`, and loses the first response to `method` after the call has taken effect.
    pub(crate) async fn losing<T>(&self, method: &'static str, action: impl Future<Output = T>) -> T {
        self.armed.lock().insert(method);
        let result = action.await;
        assert!(!self.armed.lock().contains(method), "{method} was not called");
        result
    }
}

impl Adapter for Lossy<Arc<dyn Adapter>> {
    fn kind(&self) -> &'static str {
        self.inner.kind()
    }

    fn connect(&self) -> Reply<'_, Box<dyn Connection>> {
        let armed = Arc::clone(&self.armed);
        Box::pin(async move { Ok(Box::new(Lossy { inner: self.inner.connect().await?, armed }) as _) })
    }
}

macro_rules! forward {
    ($life:lifetime; $($method:ident($($name:ident: $type:ty),*) -> $result:ty;)*) => {$(
        fn $method<$life>(&$life mut self, $($name: $type),*) -> Reply<$life, $result> {
            Box::pin(async move {
                let response = self.inner.$method($($name),*).await?;
                if self.armed.lock().remove(stringify!($method)) {
                    return Err(CallError::Unknown("the response was lost".to_owned()));
                }
                Ok(response)
            })
        }
    )*};
}

impl Connection for Lossy<Box<dyn Connection>> {
    forward! { 'a;
        inspect(process: u64) -> Inspection;
        create(record: &'a StoreRecord, partitioning: Partitioning) -> ();
        replace(former: u64, record: &'a StoreRecord) -> ();
        rewrite(former: u64, record: &'a StoreRecord) -> ();
        ping(call: Call) -> ();
        append(call: Call, appends: &'a [Append]) -> Vec<Option<Offset>>;
        read(call: Call, reads: &'a [Read]) -> Vec<Option<Page>>;
        trim(call: Call, at: LogPartition, floor: Offset) -> Option<(Bounds, Progress)>;
        forget(call: Call, ends: &'a [Offset]) -> ();
        open_log(call: Call, name: &'a str, proposed: LogInfo) -> LogInfo;
        delete_log(call: Call, name: &'a str) -> ();
        clean(call: Call, expiry: Expiry) -> Progress;
        fence(call: Call, owner: Ownership) -> LastCommit;
        load(call: Call, owner: Ownership, cursor: Option<Bytes>) -> StatePage;
        commit(call: Call, owner: Ownership, changes: &'a Changes) -> ();
        blocks(call: Call, group: PartitionGroup, partition: Partition, from: Offset) -> Vec<StoredBlock>;
    }
}
