//! The Secrets: the cluster's certificate authority, the certificates that it has signed, and what users need.

use super::metadata;
use crate::controller::bridges::copies_in_use;
use crate::controller::broker_config::access::Source;
use crate::controller::broker_config::streams::copy_name;
use crate::controller::certificates::{ClusterIdentity, SINGLE, SignedCredential, authority_hash};
use crate::controller::dereference::access::ObservedAccess;
use crate::controller::names::{ANNOTATION_AUTHORITY, ANNOTATION_EXPIRY};
use crate::controller::streams::Catalogs;
use crate::controller::users::SecretContent;
use crate::controller::validate::ValidatedCluster;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::Resource;
use std::collections::BTreeMap;
use tidemill_crds::MqttUser;

pub(crate) fn build_secrets(cluster: &ValidatedCluster, identity: &ClusterIdentity) -> Vec<Secret> {
    let mut secrets = vec![build_authority_secret(cluster, identity)];
    secrets.extend(cluster.has_leases().then(|| build_peer_secret(cluster, identity)));
    if let Some(admin) = &identity.admin {
        let single = |name, signed: &SignedCredential| {
            build_signed_secret(cluster, name, identity, &[(SINGLE.to_owned(), signed.clone())].into())
        };
        secrets.push(single(cluster.admin_server_secret(), &admin.server));
        secrets.push(single(cluster.admin_client_secret(), &admin.client));
    }
    secrets
}

/// `ca.crt`, `ca.key` and the state of their renewal. Only the operator reads this Secret.
pub(crate) fn build_authority_secret(cluster: &ValidatedCluster, identity: &ClusterIdentity) -> Secret {
    let ClusterIdentity { authority, renewal, .. } = identity;
    let mut files = renewal.files();
    files.extend([("ca.crt", authority.certificate.as_str()), ("ca.key", authority.key.as_str())]);
    let mut metadata = metadata(cluster, cluster.authority_secret());
    metadata.annotations = Some(renewal.annotations()).filter(|annotations| !annotations.is_empty());
    opaque(metadata, files.into_iter().map(|(key, text)| (key.to_owned(), bytes(text))).collect())
}

/// `ca.crt`, and `<pod>.crt` and `<pod>.key` of every pod.
pub(crate) fn build_peer_secret(cluster: &ValidatedCluster, identity: &ClusterIdentity) -> Secret {
    build_signed_secret(cluster, cluster.peer_secret(), identity, &identity.peers)
}

fn build_signed_secret(
    cluster: &ValidatedCluster,
    name: String,
    identity: &ClusterIdentity,
    certificates: &BTreeMap<String, SignedCredential>,
) -> Secret {
    let trusted = identity.renewal.trusted(&identity.authority);
    let mut files = BTreeMap::from([("ca.crt".to_owned(), bytes(&trusted))]);
    for (stem, signed) in certificates {
        files.insert(format!("{stem}.crt"), bytes(&signed.credential.certificate));
        files.insert(format!("{stem}.key"), bytes(&signed.credential.key));
    }
    let expiry: BTreeMap<_, _> = certificates.iter().map(|(stem, signed)| (stem, signed.expires)).collect();
    let mut metadata = metadata(cluster, name);
    metadata.annotations = Some(BTreeMap::from([
        (ANNOTATION_AUTHORITY.to_owned(), authority_hash(&identity.authority.certificate)),
        (ANNOTATION_EXPIRY.to_owned(), serde_json::to_string(&expiry).expect("a map of text is JSON")),
    ]));
    opaque(metadata, files)
}

pub(crate) fn build_secret(cluster: &ValidatedCluster, content: &SecretContent) -> Secret {
    let data = content.keys.iter().map(|(key, value)| ((*key).to_owned(), ByteString(value.clone())));
    opaque(metadata(cluster, content.name.clone()), data.collect())
}

fn opaque(metadata: ObjectMeta, data: BTreeMap<String, ByteString>) -> Secret {
    Secret { metadata, data: Some(data), type_: Some("Opaque".to_owned()), ..Secret::default() }
}

/// Copies of the credentials that the catalogs and the bridges name. A copy stays if its source is deleted.
/// `None` if nothing changes.
pub(crate) fn build_archives_secret(
    cluster: &ValidatedCluster,
    Catalogs { released, next }: &Catalogs,
    observed: &ObservedAccess,
) -> Option<Secret> {
    let present =
        observed.secrets.get(&cluster.archives_secret()).filter(|secret| cluster.owns(&secret.metadata));
    let present = present.and_then(|secret| secret.data.clone()).unwrap_or_default();
    let streams = released.streams.iter().chain(&next.streams).chain(&next.deleted);
    let named: Vec<_> =
        streams.filter_map(|made| made.definition.archive.as_ref()?.credentials_file.as_ref()).collect();
    let mut data = present.clone();
    let is_used_by_bridge = copies_in_use(cluster, observed);
    data.retain(|name, _| is_used_by_bridge(name) || named.iter().any(|path| path.ends_with(name)));
    let of_streams = cluster.streams.credentials.values().map(|file| (copy_name(file), file));
    let of_bridges = cluster.bridges.credentials.iter().map(|(name, file)| (name.clone(), file));
    for (name, file) in of_streams.chain(of_bridges.filter(|(name, _)| is_used_by_bridge(name))) {
        if let Ok(bytes) = observed.file(&Source::of(file), &file.key) {
            data.insert(name, ByteString(bytes.to_vec()));
        }
    }
    (data != present).then(|| opaque(metadata(cluster, cluster.archives_secret()), data))
}

/// It is deleted with its user, and outlives the cluster.
pub(crate) fn build_user_secret(
    cluster: &ValidatedCluster,
    user: &MqttUser,
    content: &SecretContent,
) -> Secret {
    let mut secret = build_secret(cluster, content);
    if let Some((namespace, name)) = content.name.split_once('/') {
        (secret.metadata.namespace, secret.metadata.name) =
            (Some(namespace.to_owned()), Some(name.to_owned()));
    }
    secret.metadata.owner_references = user.owner_ref(&()).map(|owner| vec![owner]);
    secret
}

/// The Secrets use `data`, because a server-side apply does not remove keys that came with `stringData`.
fn bytes(text: &str) -> ByteString {
    ByteString(text.as_bytes().to_vec())
}
