//! Lets concurrent callers share a blocking query.
//!
//! Kafka handles the requests of a connection one at a time. With one query for each caller, a burst of callers would
//! wait until all of them time out, and would occupy one thread each.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::oneshot;

/// Runs at most one query at a time for each key.
pub(super) struct SharedQuery<K, T> {
    query: Box<dyn Fn(K) -> T + Send + Sync>,
    /// The callers of the next query. A key has an entry while its thread runs. The timeout of the running query
    /// limits how long callers accumulate.
    waiting: Mutex<BTreeMap<K, Vec<oneshot::Sender<T>>>>,
}

impl<K: Copy + Ord + Send + 'static, T: Clone + Send + 'static> SharedQuery<K, T> {
    pub(super) fn new(query: impl Fn(K) -> T + Send + Sync + 'static) -> Arc<Self> {
        Arc::new(Self { query: Box::new(query), waiting: Mutex::default() })
    }

    /// The result of a query that starts after this call. The result of a running query could be outdated.
    pub(super) fn ask(self: &Arc<Self>, key: K) -> oneshot::Receiver<T> {
        let (caller, result) = oneshot::channel();
        let mut waiting = self.waiting.lock();
        let is_running = waiting.contains_key(&key);
        waiting.entry(key).or_default().push(caller);
        drop(waiting);
        if !is_running {
            let shared = Arc::clone(self);
            tokio::task::spawn_blocking(move || shared.run(key));
        }
        result
    }

    fn run(&self, key: K) {
        while let Some(callers) = self.take_callers(key) {
            let result = (self.query)(key);
            for caller in callers {
                // The caller may have stopped waiting.
                let _ = caller.send(result.clone());
            }
        }
    }

    /// Removes the entry of the key if no caller waits.
    fn take_callers(&self, key: K) -> Option<Vec<oneshot::Sender<T>>> {
        let mut waiting = self.waiting.lock();
        let callers = waiting.remove(&key)?;
        if callers.iter().all(oneshot::Sender::is_closed) {
            return None;
        }
        waiting.insert(key, Vec::new());
        Some(callers)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidemill_core::partition::Partition;
    use tokio::sync::mpsc;

    /// Each query passes the sender for its result to the test, and blocks until the test uses it.
    fn scripted() -> (Arc<SharedQuery<Partition, u32>>, mpsc::Receiver<oneshot::Sender<u32>>) {
        let (started, queries) = mpsc::channel(8);
        let query = move |_| {
            let (respond, response) = oneshot::channel();
            started.blocking_send(respond).unwrap();
            response.blocking_recv().unwrap()
        };
        (SharedQuery::new(query), queries)
    }

    #[tokio::test]
    async fn callers_that_arrive_during_a_query_share_the_next_one() {
        let (shared, mut queries) = scripted();
        let first = shared.ask(Partition(0));
        let running = queries.recv().await.unwrap();
        let [cancelled, second, third] = [Partition(0); 3].map(|partition| shared.ask(partition));
        drop((cancelled, shared));

        running.send(1).unwrap();
        queries.recv().await.unwrap().send(2).unwrap();

        assert!(queries.recv().await.is_none(), "there are only two queries");
        assert_eq!([first.await, second.await, third.await], [Ok(1), Ok(2), Ok(2)]);
    }

    #[tokio::test]
    async fn a_blocked_query_does_not_delay_other_partitions() {
        let (shared, mut queries) = scripted();
        let slow = shared.ask(Partition(0));
        let blocked = queries.recv().await.unwrap();

        for number in 0..100 {
            let result = shared.ask(Partition(1));
            queries.recv().await.unwrap().send(number).unwrap();
            assert_eq!(result.await, Ok(number));
        }

        blocked.send(7).unwrap();
        assert_eq!(slow.await, Ok(7));
    }
}
