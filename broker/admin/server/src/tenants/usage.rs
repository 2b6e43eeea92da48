//! Exchanges the usage of tenants between the brokers.

use crate::AdminState;
use crate::query::{Failure, Local, Query};
use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tidemill_auth::quota::{ClusterUsage, Count, Question, UNKNOWN_USAGE, Usage};
use tidemill_core::member::MemberId;
use tidemill_core::owner::tenants::session_counts;

const OWNER_WAIT: Duration = Duration::from_secs(1);

/// The results of the last round.
#[derive(Default)]
pub(crate) struct Exchange {
    /// The sessions that this broker owns, including those of removed tenants.
    sessions: Mutex<BTreeMap<String, u64>>,
    /// The brokers that timed out. Logins do not wait for them. Their clients do not count, so that they can move here.
    silent: Mutex<BTreeSet<MemberId>>,
}

pub(super) async fn exchange(state: &AdminState) {
    let (tenants, local) = (state.gate().tenants(), state.brokers().local());
    if !tenants.is_used() {
        return state.tenant_usage.sessions.lock().clear();
    }
    let (accounts, sessions) =
        (tenants.accounts(), count_sessions(local, tenants.records().into_keys().collect()).await);
    for account in &accounts {
        account.sample(
            sessions.get(account.name()).copied().unwrap_or(0),
            state.parts.router.retained_bytes_of(account.name()),
        );
    }
    *state.tenant_usage.sessions.lock() = sessions;
    let mut all = state.brokers().ask_all(&ReadUsage {}).await;
    all.answers.retain(|(member, _)| *member != local.parts.own.id);
    *state.tenant_usage.silent.lock() = all
        .missing
        .iter()
        .filter(|missing| missing.reason == Failure::Late.to_string())
        .map(|missing| MemberId::new(&missing.broker))
        .collect();
    for account in accounts {
        let reported =
            all.answers.iter().map(|(_, report)| report.get(account.name()).copied().unwrap_or_default());
        account.set_peers(reported.chain(all.missing.iter().map(|_| UNKNOWN_USAGE)).collect());
    }
}

async fn count_sessions(local: &Local, names: BTreeSet<String>) -> BTreeMap<String, u64> {
    let (mut counts, names) = (BTreeMap::new(), Arc::new(names));
    let Some(owner) = &local.owner else { return counts };
    let groups =
        owner.visit(OWNER_WAIT, move |owner, _| session_counts(owner, |name| names.contains(name))).await;
    groups
        .into_iter()
        .flatten()
        .flatten()
        .for_each(|(name, count)| *counts.entry(name).or_default() += count);
    counts
}

/// The answer omits idle tenants.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct ReadUsage {}

impl Query for ReadUsage {
    const NAME: &'static str = "tenants.usage";
    const TIMEOUT: Duration = Duration::from_secs(1);
    type Answer = BTreeMap<String, Usage>;

    async fn answer(self, local: &Local) -> Self::Answer {
        let sessions =
            local.admin().map(|state| state.tenant_usage.sessions.lock().clone()).unwrap_or_default();
        let mut report: Self::Answer = sessions
            .into_iter()
            .map(|(name, sessions)| (name, Usage { sessions, ..Usage::default() }))
            .collect();
        report.extend(
            local
                .parts
                .gate
                .tenants()
                .accounts()
                .iter()
                .map(|account| (account.name().to_owned(), account.usage())),
        );
        report.retain(|_, usage| *usage != Usage::default());
        report
    }
}

impl Query for Question {
    const NAME: &'static str = "tenants.count";
    const TIMEOUT: Duration = Duration::from_secs(2);
    type Answer = Count;

    async fn answer(self, local: &Local) -> Count {
        let mut count = Count::default();
        if let Some(owner) = local.owner.as_ref().filter(|_| self.counts_sessions) {
            count.sessions = count_sessions(local, [self.tenant.clone()].into()).await.values().sum();
            count.has_session =
                owner.show_session(&self.client_id).await.ok().map(|session| session.is_some());
        }
        local
            .parts
            .gate
            .tenants()
            .account(&self.tenant)
            .map_or(count, |account| account.count(&self).plus(count))
    }
}

#[derive(Debug)]
struct Peers(Weak<AdminState>);

/// Lets logins query the other brokers.
pub(crate) fn connect(state: &Arc<AdminState>) {
    state.parts.streams.services.cluster_usage.get_or_init(|| Box::new(Peers(Arc::downgrade(state))));
}

impl ClusterUsage for Peers {
    fn count(&self, question: Question) -> BoxFuture<'_, Count> {
        Box::pin(async move {
            let Some(state) = self.0.upgrade() else { return Count::default() };
            let brokers = state.brokers();
            let members = &brokers.members() - &*state.tenant_usage.silent.lock();
            let asking: Vec<_> = members.iter().map(|member| brokers.try_ask(member, &question)).collect();
            let counts = members.iter().zip(join_all(asking).await).map(|(member, count)| {
                let count @ Count { sessions, has_session, .. } = count.unwrap_or_default();
                if *member == brokers.local().parts.own.id {
                    Count { sessions, has_session, ..Count::default() }
                } else {
                    count
                }
            });
            counts.fold(Count::default(), Count::plus)
        })
    }
}
