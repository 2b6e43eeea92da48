//! Writes the store status to the member lease, and reads the store IDs of the other members.

use crate::assembly::health::shorten;
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;
use tidemill_cluster_api::ClusterView;
use tidemill_contract::admin::store::StoreStatus;
use tidemill_store_remote::RemoteStore;
use tokio::sync::watch;

/// Reasons and warnings can change with each probe, and each change costs a write to the Kubernetes API.
const DETAILS_EVERY: Duration = Duration::from_secs(10);
const WARNINGS_MAX: usize = 3;

/// Publishes a new state or identity at once, and other changes periodically. Runs until it is dropped.
pub(super) async fn announce(mut statuses: watch::Receiver<StoreStatus>, publish: impl Fn(String)) {
    loop {
        let last = statuses.borrow().clone();
        publish(for_lease(last.clone()));
        let is_urgent = |next: &StoreStatus| {
            (next.state, &next.id, next.generation, &next.last_loss)
                != (last.state, &last.id, last.generation, &last.last_loss)
        };
        tokio::select! {
            true = async { statuses.wait_for(is_urgent).await.is_ok() } => {}
            () = tokio::time::sleep(DETAILS_EVERY) => {}
        }
    }
}

/// Every member and the operator watch all leases, so the texts are shortened.
fn for_lease(mut status: StoreStatus) -> String {
    status.warnings.truncate(WARNINGS_MAX);
    let of_loss = status.last_loss.iter_mut().flat_map(|loss| [&mut loss.member, &mut loss.reason]);
    of_loss
        .chain(&mut status.reason)
        .chain(&mut status.version)
        .chain(&mut status.warnings)
        .for_each(shorten);
    serde_json::to_string(&status).unwrap_or_default()
}

/// Passes the store IDs of the other members to `store` whenever they change.
pub(super) async fn follow_peers(store: &RemoteStore, mut views: watch::Receiver<Arc<ClusterView>>) {
    let mut passed = None;
    loop {
        let ids = peer_ids(&views.borrow_and_update());
        if passed.as_ref() != Some(&ids) {
            store.set_peer_ids(ids.clone());
            passed = Some(ids);
        }
        if views.changed().await.is_err() {
            return;
        }
    }
}

/// A member counts until its lease is released or expired, because it can serve without renewals during an API outage.
fn peer_ids(view: &ClusterView) -> Vec<(String, String)> {
    let peers = view.members.iter().filter(|(member, _)| **member != view.own.id);
    peers.filter_map(|(member, info)| Some((member.to_string(), id_in(&info.store_status)?))).collect()
}

/// Reads only the ID, because a newer release can write states that this one does not know.
fn id_in(status: &str) -> Option<String> {
    Some(serde_json::from_str::<Value>(status).ok()?.get("id")?.as_str()?.to_owned())
}

#[cfg(test)]
mod tests {
    use super::super::tests::status;
    use super::*;
    use tidemill_contract::admin::store::StoreState;
    use tokio::time::Instant;

    #[test]
    fn the_annotation_is_bounded_and_keeps_the_id() {
        let long = "ü".repeat(5_000);
        let (reason, version, warnings) = (Some(long.clone()), Some(long.clone()), vec![long; 50]);

        let text =
            for_lease(StoreStatus { reason, version, warnings, ..status(StoreState::Refused, Some("ab")) });

        assert!(text.len() < 2_048, "{}", text.len());
        assert_eq!(id_in(&text).as_deref(), Some("ab"));
        assert_eq!(id_in(r#"{"state":"Newer","id":"cd"}"#).as_deref(), Some("cd"));
        assert_eq!((id_in(""), id_in(&for_lease(status(StoreState::Refused, None)))), (None, None));
    }

    #[tokio::test(start_paused = true)]
    async fn a_new_state_is_announced_at_once_and_a_new_reason_later() {
        let statuses = watch::Sender::new(status(StoreState::Connecting, None));
        let (texts, mut published) = tokio::sync::mpsc::channel(8);
        let mut tasks = tokio::task::JoinSet::new();
        tasks.spawn(announce(statuses.subscribe(), move |text| texts.try_send(text).unwrap()));
        let start = Instant::now();
        assert!(published.recv().await.unwrap().contains("Connecting"));

        statuses.send_modify(|status| status.state = StoreState::Unreachable);
        assert!(published.recv().await.unwrap().contains("Unreachable"));
        assert_eq!(start.elapsed(), Duration::ZERO);

        statuses.send_modify(|status| status.reason = Some("timeout".to_owned()));
        assert!(published.recv().await.unwrap().contains("timeout"));
        assert_eq!(start.elapsed(), DETAILS_EVERY);
    }
}
