//! Identifies this member to a Kafka store, and checks that no other installation runs on it.

use super::{Joined, MembershipError};
use crate::assembly::storage::Storage;
use std::collections::VecDeque;
use tidemill_kafka::state_writer::Writer;
use tokio::sync::watch;

pub(super) use tidemill_kafka::state_writer::Installation;

/// The last writer can be a member that has failed, so this many incarnations are remembered.
const MEMBERS_MAX: usize = 1_024;

/// Runs before the listeners open, so that clients cannot write to the topics of another installation.
pub(super) async fn check(
    installation: Installation,
    storage: &Storage,
    mut joined: Joined,
) -> Result<Joined, MembershipError> {
    let Some(kafka) = &storage.kafka else { return Ok(joined) };
    let mut views = joined.coordination.view();
    let view = views.borrow().clone();
    let (members, known) = watch::channel(VecDeque::new());
    views.mark_changed();
    joined.tasks.spawn(async move {
        while views.changed().await.is_ok() {
            members.send_modify(|members| {
                for incarnation in views.borrow().members.values().map(|info| info.member.incarnation.0) {
                    if !members.contains(&incarnation) {
                        members.push_front(incarnation);
                    }
                }
                members.truncate(MEMBERS_MAX);
            });
        }
        // A task that ends is a failure.
        std::future::pending().await
    });
    let own = Writer { installation, member: view.own.id.to_string(), incarnation: view.own.incarnation.0 };
    kafka.identify(own, move |writer| known.borrow().contains(&writer.incarnation));
    // A serving peer has made this check, and its durable SUBACKs wait for this member.
    if !view.members.values().any(|info| info.serving && info.member != view.own) {
        kafka.wait_until_unused().await.map_err(MembershipError::StoreInUse)?;
    }
    Ok(joined)
}
