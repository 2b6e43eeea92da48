//! All writes of a pass but the status: server-side apply of the built objects, creation of leases, deletion of surplus
//! objects. Every write is idempotent.

use crate::controller::build::Objects;
use crate::controller::dereference::Namespaced;
use crate::controller::plan::Surplus;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::api::{DeleteParams, Patch, PatchParams, PostParams, Preconditions};
use kube::{Api, Client, Resource, ResourceExt};
use serde::Serialize;
use serde_json::json;

/// The field manager of server-side apply.
pub const FIELD_MANAGER: &str = "tidemill-operator";

/// One write failed. Earlier writes stay, and the next pass repeats all of them.
#[derive(Debug, thiserror::Error)]
#[error("{verb} of {kind} {name} failed: {}", describe(.source))]
pub struct ApplyError {
    verb: &'static str,
    kind: String,
    name: String,
    #[source]
    source: Box<kube::Error>,
}

impl ApplyError {
    pub(super) fn new(verb: &'static str, kind: &str, name: &str, source: kube::Error) -> Self {
        Self { verb, kind: kind.to_owned(), name: name.to_owned(), source: Box::new(source) }
    }
}

/// The text of `kube::Error` includes a debug dump of the API server's whole response.
pub(super) fn describe(error: &kube::Error) -> String {
    if let kube::Error::Api(status) = error { status.message.clone() } else { error.to_string() }
}

/// Whether brokers may restart with another config or image.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Restarts {
    Allowed,
    /// They only become more or fewer. Their ConfigMap stays as well, because a pod that restarts by itself reads it.
    Held,
}

/// Applies `objects` in the order in which the brokers need them, the StatefulSet last.
///
/// # Errors
///
/// The first [`ApplyError`]; the pass must be repeated.
pub async fn apply(
    client: &Client,
    namespace: &str,
    objects: &Objects,
    restarts: Restarts,
) -> Result<StatefulSet, ApplyError> {
    apply_object(client, namespace, &objects.service_account).await?;
    if let Some(role) = &objects.role {
        apply_object(client, namespace, role).await?;
    }
    if let Some(binding) = &objects.role_binding {
        apply_object(client, namespace, binding).await?;
    }
    for lease in &objects.leases {
        create_lease(client, namespace, lease).await?;
    }
    if restarts == Restarts::Allowed {
        // The config must not change if the API server rejects the pods that belong to it.
        let (wanted, dry_run) = (&objects.stateful_set, PatchParams::apply(FIELD_MANAGER).force().dry_run());
        Api::<StatefulSet>::namespaced(client.clone(), namespace)
            .patch(&wanted.name_any(), &dry_run, &Patch::Apply(wanted))
            .await
            .map_err(|source| failed("apply", wanted, source))?;
        apply_object(client, namespace, &objects.config_map).await?;
    }
    for service in &objects.services {
        apply_object(client, namespace, service).await?;
    }
    if let Some(budget) = &objects.disruption_budget {
        apply_object(client, namespace, budget).await?;
    }
    match restarts {
        Restarts::Allowed => apply_object(client, namespace, &objects.stateful_set).await,
        Restarts::Held => scale(client, namespace, &objects.stateful_set).await,
    }
}

/// Changes nothing but the number of replicas.
async fn scale(client: &Client, namespace: &str, wanted: &StatefulSet) -> Result<StatefulSet, ApplyError> {
    let replicas = wanted.spec.as_ref().and_then(|spec| spec.replicas);
    let patch = Patch::Merge(json!({"spec": {"replicas": replicas}}));
    let params = PatchParams { field_manager: Some(FIELD_MANAGER.to_owned()), ..PatchParams::default() };
    Api::<StatefulSet>::namespaced(client.clone(), namespace)
        .patch(&wanted.name_any(), &params, &patch)
        .await
        .map_err(|source| failed("scaling", wanted, source))
}

/// An object that does not exist counts as deleted.
///
/// # Errors
///
/// The first [`ApplyError`]; the pass must be repeated.
pub async fn delete_surplus(client: &Client, namespace: &str, surplus: &[Surplus]) -> Result<(), ApplyError> {
    for object in surplus {
        match object {
            Surplus::Service(name) => delete::<Service>(client, namespace, name, None).await?,
            Surplus::DisruptionBudget(name) => {
                delete::<PodDisruptionBudget>(client, namespace, name, None).await?
            }
        }
    }
    Ok(())
}

/// Creates a lease unless it exists. An existing lease is never changed, because only brokers write it.
///
/// # Errors
///
/// [`ApplyError`] for any other answer than "created" and "exists".
pub async fn create_lease(client: &Client, namespace: &str, lease: &Lease) -> Result<(), ApplyError> {
    let params = PostParams { field_manager: Some(FIELD_MANAGER.to_owned()), ..PostParams::default() };
    match Api::<Lease>::namespaced(client.clone(), namespace).create(&params, lease).await {
        Ok(_) => Ok(()),
        Err(kube::Error::Api(status)) if status.is_already_exists() => Ok(()),
        Err(source) => Err(failed("creation", lease, source)),
    }
}

pub(crate) async fn apply_object<K: Namespaced + Serialize>(
    client: &Client,
    namespace: &str,
    object: &K,
) -> Result<K, ApplyError> {
    // Forced: manual changes of these fields are overwritten.
    let params = PatchParams::apply(FIELD_MANAGER).force();
    Api::<K>::namespaced(client.clone(), namespace)
        .patch(&object.name_any(), &params, &Patch::Apply(object))
        .await
        .map_err(|source| failed("apply", object, source))
}

/// With `uid`, a newer object of the same name is kept.
pub(super) async fn delete<K: Namespaced>(
    client: &Client,
    namespace: &str,
    name: &str,
    uid: Option<String>,
) -> Result<(), ApplyError> {
    let params = DeleteParams::background().preconditions(Preconditions { uid, resource_version: None });
    match Api::<K>::namespaced(client.clone(), namespace).delete(name, &params).await {
        Ok(_) => Ok(()),
        Err(kube::Error::Api(status)) if status.is_not_found() || status.code == 409 => Ok(()),
        Err(source) => Err(ApplyError::new("deletion", &K::kind(&()), name, source)),
    }
}

pub(super) fn failed<K: Resource<DynamicType = ()>>(
    verb: &'static str,
    object: &K,
    source: kube::Error,
) -> ApplyError {
    ApplyError::new(verb, &K::kind(&()), &object.name_any(), source)
}
