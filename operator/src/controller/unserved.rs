//! Writes the status of users that no pass comes by: their cluster does not exist, or takes no users.

use crate::controller::reconcile::access::write_user_status;
use crate::controller::users::UserRefusal;
use k8s_openapi::jiff::Timestamp;
use kube::core::DeserializeGuard;
use kube::runtime::reflector::{ObjectRef, Store};
use kube::{Client, ResourceExt};
use std::convert::Infallible;
use std::time::Duration;
use tidemill_crds::{MqttCluster, MqttUser};

/// A round reads only the caches of the watches.
const PAUSE: Duration = Duration::from_secs(2);

/// A status that an outdated cache has led to triggers a pass of the cluster, which corrects it.
pub(super) async fn report(
    client: &Client,
    clusters: &Store<DeserializeGuard<MqttCluster>>,
    users: &Store<DeserializeGuard<MqttUser>>,
) -> Infallible {
    loop {
        tokio::time::sleep(PAUSE).await;
        for user in users.state() {
            let Ok(user) = &user.0 else { continue };
            let name = user.spec.cluster.clone();
            let refusal = match clusters.get(&cluster_of(user)).as_deref() {
                None if user.foreign_namespace().is_some() => UserRefusal::NoTenant(name),
                None => UserRefusal::NoCluster(name),
                Some(DeserializeGuard(Ok(cluster))) if is_unlisted(user, cluster) => {
                    UserRefusal::NoTenant(name)
                }
                Some(DeserializeGuard(Ok(cluster)))
                    if cluster.has_current_schema() && !cluster.spec.takes_users() =>
                {
                    UserRefusal::UsersOff(name)
                }
                Some(_) => continue,
            };
            write_user_status(client, user, Some(&refusal), Timestamp::now()).await;
        }
    }
}

pub(super) fn cluster_of(user: &MqttUser) -> ObjectRef<DeserializeGuard<MqttCluster>> {
    ObjectRef::new(&user.spec.cluster)
        .within(&user.spec.cluster_namespace.clone().or_else(|| user.namespace()).unwrap_or_default())
}

fn is_unlisted(user: &MqttUser, cluster: &MqttCluster) -> bool {
    let mut listed = cluster.spec.tenants.iter().flat_map(|tenant| &tenant.namespaces);
    user.foreign_namespace().is_some_and(|own| listed.all(|namespace| namespace != own))
}
