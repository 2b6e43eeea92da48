//! Decides when a joining broker serves, and lists what it still waits for.

use super::database::Database;
use std::sync::Arc;
use std::time::Duration;
use tidemill_cluster::node::ClusterNode;
use tidemill_cluster_api::{Coordination, MemberInfo};
use tidemill_streams::service::Streams;

/// How often a joining broker checks whether the serving members list it.
const LISTED_CHECK_EVERY: Duration = Duration::from_millis(20);

/// `Joining` becomes `Serving` when the cluster's time and the routes of all serving members are known, and those members
/// list this broker as reachable. Until they do, their SUBACKs do not wait for it.
///
/// A broker that its database refuses stays `Joining`. It gets no partition groups, and peers move no clients to it.
pub(super) async fn serve_when_ready(
    coordination: Arc<dyn Coordination>,
    node: Arc<ClusterNode>,
    database: Option<Database>,
) {
    if let Some(database) = database {
        database.admitted().await;
    }
    let view = coordination.view();
    let first = view.borrow().clone();
    node.clocks().known(&first).await;
    if node.exchange().has_all_routes().wait_for(|known| *known).await.is_ok() {
        let is_omitted = |info: &MemberInfo| info.serving && coordination.is_omitted_by(&info.member);
        let members = || Arc::clone(&view.borrow());
        while members().members.values().any(is_omitted) {
            tokio::time::sleep(LISTED_CHECK_EVERY).await;
        }
        coordination.ready_to_serve();
    }
    // Tasks of the broker end only with it.
    std::future::pending().await
}

pub(super) fn waiting_for(
    coordination: &Arc<dyn Coordination>,
    node: &ClusterNode,
    streams: Arc<Streams>,
    database: Option<Database>,
) -> Arc<tidemill_admin::WaitingFor> {
    let has_all_routes = node.exchange().has_all_routes();
    let view = coordination.view();
    Arc::new(move || {
        let mut waiting_for =
            Vec::from_iter(database.as_ref().and_then(Database::waiting_for).map(str::to_owned));
        if !*has_all_routes.borrow() {
            waiting_for.push("routes of peers".to_owned());
        } else if !streams.is_informed() {
            waiting_for.push("streams of peers".to_owned());
        }
        let view = view.borrow();
        if !view.members.get(&view.own.id).is_some_and(|own| own.serving && own.member == view.own) {
            waiting_for.push("serving state in the member lease".to_owned());
        }
        waiting_for
    })
}
