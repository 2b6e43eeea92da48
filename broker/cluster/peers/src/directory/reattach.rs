//! Reports to every new owner of a group which connections this broker has in it.

use super::ends::Ends;
use super::{Directory, Inner};
use bytestring::ByteString;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tidemill_cluster_api::GroupOwner;
use tidemill_core::attach::{Attachment, HostAttachments, OwnerReply, OwnerRequest};
use tidemill_core::partition::PartitionGroup;
use tidemill_runtime::backoff::Backoff;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// Pause before the attachments are reported again to an owner that could not take them; doubles up to [`PAUSE_MAX`].
/// It is short because the first report often arrives just before the new owner has started.
const PAUSE_MIN: Duration = Duration::from_millis(20);
/// Longest pause.
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// Who was sent the attachments of a group last: an owner, over one link.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Told {
    owner: GroupOwner,
    /// The number of the link, or 0 for this broker itself.
    link: u64,
}

impl Directory {
    /// Follows the owners of all groups until `stop`. A new link to the same owner counts as a new owner: frames on the
    /// old link are lost, and the attachments make up for them.
    pub async fn keep_attached(self, stop: CancellationToken) {
        let mut tasks = JoinSet::new();
        for group in self.inner.partitioning.groups() {
            tasks.spawn(Arc::clone(&self.inner).keep_group_attached(group));
            tasks.spawn(Arc::clone(&self.inner).repeat_ends(group));
            tasks.spawn(Arc::clone(&self.inner).forget_stored_clean_starts(group));
        }
        tokio::select! {
            () = stop.cancelled() => {}
            ended = tasks.join_next() => if let Some(Err(error)) = ended {
                std::panic::resume_unwind(error.into_panic());
            },
        }
        tasks.shutdown().await;
    }
}

impl Inner {
    fn told_now(&self, group: PartitionGroup) -> Option<Told> {
        let owner = self.owner_of(group)?;
        if owner.member == self.view().own {
            return self.local.get().map(|_| Told { owner, link: 0 });
        }
        let link = self.links.to(&owner.member)?.number();
        Some(Told { owner, link })
    }

    /// Sends one report at a time, each with the attachments at that moment. Ends with the view's sender.
    async fn keep_group_attached(self: Arc<Self>, group: PartitionGroup) {
        let mut view = self.view.clone();
        let mut links = self.links.changes();
        let mut told = None;
        let mut backoff = Backoff::new(PAUSE_MIN, PAUSE_MAX);
        let mut stray_checks = Backoff::new(PAUSE_MIN, PAUSE_MAX);
        let mut attaching = Vec::new();
        loop {
            view.borrow_and_update();
            links.borrow_and_update();
            let target = self.told_now(group);
            if target.is_some() && target != told {
                if let Some(unlisted) = self.reattach(group).await {
                    if let Some(ends) = self.ends.get(&group) {
                        *ends.clean_starts.reported_to.lock() = target.as_ref().map(|told| told.owner.epoch);
                    }
                    (told, attaching) = (target, unlisted);
                    backoff.reset();
                    stray_checks.reset();
                } else {
                    backoff.wait().await;
                }
                continue;
            }
            tokio::select! {
                changed = view.changed() => if changed.is_err() { std::future::pending::<()>().await },
                _ = links.changed() => {}
                () = stray_checks.wait(), if !attaching.is_empty() => {}
            }
            told.take_if(|told| !attaching.is_empty() && self.has_strays(group, told, &mut attaching));
        }
    }

    /// Whether a former owner has granted one of the attaches that were under way at the last report. Those that are over
    /// are taken out.
    fn has_strays(&self, group: PartitionGroup, told: &Told, attaching: &mut Vec<ByteString>) -> bool {
        let Some(local) = self.local.get() else { return false };
        let still: BTreeSet<_> = local.broker.attaching(group).into_iter().collect();
        let ended: BTreeSet<_> = attaching.extract_if(.., |client_id| !still.contains(client_id)).collect();
        let is_stray = |attached: &Attachment| {
            attached.connection.owner < told.owner.epoch && ended.contains(&attached.request.client_id)
        };
        !ended.is_empty() && local.broker.attachments(group).iter().any(is_stray)
    }

    /// Reports the attachments once. If the owner took them, returns the clients that were attaching.
    async fn reattach(self: &Arc<Self>, group: PartitionGroup) -> Option<Vec<ByteString>> {
        let (local, target) = (self.local.get()?, self.target(group)?);
        // The order matters: a client that was granted a connection before is attaching, attached, or gone.
        let granted = self.granted.lock().get(&group).copied();
        let attaching = local.broker.attaching(group);
        let attached = local.broker.attachments(group);
        let told = attached.clone();
        let ended = self.ends.get(&group).map(Ends::client_ids).unwrap_or_default();
        let members = local.broker.members(group);
        let attachments = HostAttachments {
            attached,
            attaching: [attaching.clone(), ended].concat(),
            granted,
            members: members.clone(),
            due_wills: self.ends.get(&group).map(Ends::due_wills).unwrap_or_default(),
            clean_starts: self.ends.get(&group).map(|ends| ends.clean_starts.list()).unwrap_or_default(),
        };
        let request = OwnerRequest::Reattach { host: self.view().own.clone(), attachments };
        let results = match self.ask_once(target, group, &request).await {
            Ok(OwnerReply::Reattached(results)) if results.len() == told.len() => results,
            answer => {
                tracing::debug!(group = group.0, ?answer, "owner did not accept the re-attach; retrying");
                return None;
            }
        };
        results.iter().flatten().for_each(|connection| self.note_granted(group, *connection));
        for (attachment, result) in told.iter().zip(results) {
            local.broker.reattached(group, attachment, result);
        }
        local.broker.rejoined(group, &members);
        Some(attaching)
    }
}
