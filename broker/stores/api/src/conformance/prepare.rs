//! Guarantees of [`State::prepare`](crate::state::State::prepare). A store that cannot prepare passes them.

use super::{Store, commit, contents, delete, open_group, within, write};
use crate::state::{CommitOutcome, OpenedGroup, PreparedState, State, StateEntry, StateWrite};
use bytes::Bytes;
use std::collections::BTreeMap;
use tidemill_core::partition::{Partition, PartitionGroup};

const GROUP: PartitionGroup = PartitionGroup(1);

/// A prepared state, and the result of all changes that it has returned.
struct Follower {
    prepared: Box<dyn PreparedState>,
    entries: BTreeMap<(Partition, Bytes), Option<Bytes>>,
}

impl Follower {
    async fn start(store: &dyn Store, state: &dyn State) -> Option<Self> {
        let partitions = store.partitioning().partitions_of(GROUP).collect();
        let prepared = within("prepare", state.prepare(GROUP, partitions)).await;
        let mut follower =
            Self { prepared: prepared.expect("the group can be prepared")?, entries: [].into() };
        follower.read().await;
        Some(follower)
    }

    async fn read(&mut self) {
        let changes = within("read", self.prepared.read()).await.expect("the prepared state can be read");
        self.entries.extend(changes.into_iter().map(keyed));
    }

    /// The opened group, with the entries that result from all changes.
    async fn open(self) -> OpenedGroup {
        let Self { prepared, mut entries } = self;
        let (changes, mut opened) = within("open", prepared.open()).await.expect("the group can be opened");
        assert_eq!(opened.entries, []);
        entries.extend(changes.into_iter().map(keyed));
        let entry = |((partition, key), value): (_, Option<Bytes>)| {
            Some(StateEntry { partition, key, value: value? })
        };
        opened.entries.extend(entries.into_iter().filter_map(entry));
        opened
    }
}

fn keyed(change: StateWrite) -> ((Partition, Bytes), Option<Bytes>) {
    ((change.partition, change.key), change.value)
}

fn partition(store: &dyn Store) -> Partition {
    store.partitioning().partitions_of(GROUP).next().expect("every group has a partition")
}

async fn must_commit(owner: &mut OpenedGroup, writes: Vec<StateWrite>) {
    assert_eq!(commit(&mut *owner.writer, writes).await, CommitOutcome::Committed);
}

/// The owner commits while another broker prepares, and after that broker has dropped its preparation.
pub async fn preparing_does_not_fence_the_owner(store: &dyn Store) {
    let (former, next, one) = (store.open().await.state, store.open().await.state, partition(store));
    let mut owner = open_group(store, &*former, GROUP).await;

    let follower = Follower::start(store, &*next).await;
    must_commit(&mut owner, vec![write(one, "a", "1")]).await;
    drop(follower);
    must_commit(&mut owner, vec![write(one, "b", "2")]).await;

    assert_eq!(contents(&open_group(store, &*next, GROUP).await).len(), 2);
}

/// The changes add up to the state that an open without preparation returns, and the previous owner is fenced.
pub async fn a_prepared_open_fences_and_misses_no_change(store: &dyn Store) {
    let (former, next, one) = (store.open().await.state, store.open().await.state, partition(store));
    let mut owner = open_group(store, &*former, GROUP).await;
    let keys = ["kept", "changed", "deleted", "recreated", "deleted last"];
    must_commit(&mut owner, keys.map(|key| write(one, key, "1")).into()).await;
    let Some(mut follower) = Follower::start(store, &*next).await else { return };
    let changes = vec![write(one, "changed", "2"), delete(one, "deleted"), delete(one, "recreated")];
    must_commit(&mut owner, changes).await;
    follower.read().await;
    must_commit(&mut owner, vec![write(one, "recreated", "3"), write(one, "brief", "3")]).await;
    must_commit(&mut owner, vec![delete(one, "brief"), delete(one, "deleted last")]).await;

    let mut opened = follower.open().await;

    let expected = [("changed", "2"), ("kept", "1"), ("recreated", "3")];
    assert_eq!(contents(&opened), expected.map(|(key, value)| (one.0, key.to_owned(), value.to_owned())));
    assert_eq!(commit(&mut *owner.writer, vec![write(one, "kept", "late")]).await, CommitOutcome::Fenced);
    must_commit(&mut opened, vec![write(one, "kept", "1")]).await;
    assert_eq!(contents(&open_group(store, &*former, GROUP).await), contents(&opened));
}

/// The group may go to a third broker before the prepared broker opens it.
pub async fn a_prepared_open_includes_the_commits_of_an_owner_in_between(store: &dyn Store) {
    let (other, next, one) = (store.open().await.state, store.open().await.state, partition(store));
    must_commit(&mut open_group(store, &*other, GROUP).await, vec![write(one, "k", "first")]).await;
    let Some(follower) = Follower::start(store, &*next).await else { return };
    let mut between = open_group(store, &*other, GROUP).await;
    must_commit(&mut between, vec![write(one, "k", "second")]).await;

    let opened = follower.open().await;

    assert_eq!(contents(&opened), [(one.0, "k".to_owned(), "second".to_owned())]);
    assert_eq!(commit(&mut *between.writer, vec![delete(one, "k")]).await, CommitOutcome::Fenced);
}
