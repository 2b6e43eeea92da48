//! The part of a pass that runs when the spec of the resource cannot be applied.
//!
//! It applies the last valid spec. That can fail too, for example when a newer operator has more checks. Users, ACL rules
//! and certificates are then updated alone, for the config that the brokers have.

use super::access::{Shortfall, write_access};
use super::{Attempt, Context, PassError, Report, apply_spec, certificates, prepare, valid_spec};
use crate::controller::broker_config::access::{CLUSTER_RULES, Source};
use crate::controller::dereference::{Observed, dereference};
use crate::controller::ownership::check_names;
use crate::controller::plan::config_files::template_config;
use crate::controller::plan::{self, current_replicas};
use crate::controller::rules;
use crate::controller::validate::{Refusal, ValidatedCluster, inspect};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::jiff::Timestamp;
use kube::api::{ApiResource, DynamicObject};
use kube::{Api, ResourceExt};
use tidemill_contract::rules::RulesFile;
use tidemill_crds::MqttCluster;
use tracing::warn;

const UNCHECKED: &str =
    "users and certificates are updated, but their problems are reported only when the spec is valid";

/// Without a report, returns the message for the condition `AccessReady`. The status reports the problem of the current
/// spec, so other failures are only logged.
pub(super) async fn apply_last_valid(
    resource: &MqttCluster,
    context: &Context,
    now: Timestamp,
) -> Result<Report, String> {
    let stored = valid_spec::load(&context.client, resource).await.map_err(|error| not_applied(&error))?;
    if let Some(stored) = &stored
        && let Ok(mut prepared) = Box::pin(prepare(stored, context)).await
    {
        prepared.cluster.rules = select_rules(Some(resource), &prepared.cluster, &prepared.observed, context);
        return match Box::pin(apply_spec(stored, prepared, Attempt::Fallback, context, now)).await {
            Ok(Some(report)) => Ok(report),
            Ok(None) => Err(UNCHECKED.to_owned()),
            Err(error) => {
                warn!(cluster = resource.name_any(), %error, "cannot apply the last valid spec");
                Err(format!("cannot apply the last valid spec: {error}"))
            }
        };
    }
    let base = stored.as_ref().unwrap_or(resource);
    Err(match Box::pin(write_credentials(base, Some(resource), context, now)).await {
        Ok(Some(shortfall)) => shortfall.failed_test.unwrap_or_else(|| UNCHECKED.to_owned()),
        Ok(None) => "changes of users wait until the spec is valid".to_owned(),
        Err(error) => not_applied(&error),
    })
}

fn not_applied(error: &PassError) -> String {
    warn!(%error, "cannot update the users and certificates");
    format!("changes of users, including revocations, may not be applied: {error}")
}

/// Updates the users and certificates of a resource whose spec does not parse, or may lack fields. A failure is only logged.
pub(crate) async fn update_credentials(metadata: &ObjectMeta, context: &Context) {
    let written = async {
        let (namespace, name) = (metadata.namespace.as_deref(), metadata.name.as_deref());
        let kind = ApiResource::erase::<MqttCluster>(&());
        let api = Api::<DynamicObject>::namespaced_with(
            context.client.clone(),
            namespace.unwrap_or_default(),
            &kind,
        );
        let object = api.get(name.unwrap_or_default()).await.map_err(PassError::Resource)?;
        if object.data["spec"]["paused"] == true || object.metadata.deletion_timestamp.is_some() {
            return Ok(None);
        }
        let Some(spec) = valid_spec::load_spec(&context.client, &object.metadata).await? else {
            return Ok(None);
        };
        let stored = MqttCluster { metadata: object.metadata, spec, status: None };
        Box::pin(write_credentials(&stored, None, context, Timestamp::now())).await
    };
    if let Err(error) = super::in_time(written).await {
        warn!(%error, "cannot update the users and certificates");
    }
}

/// `base` has the last valid spec, if there is one. Returns `None` if the cluster is paused, or has no brokers yet.
async fn write_credentials(
    base: &MqttCluster,
    resource: Option<&MqttCluster>,
    context: &Context,
    now: Timestamp,
) -> Result<Option<Shortfall>, PassError> {
    let Ok((cluster, _)) = inspect(base) else { return Ok(None) };
    if cluster.paused {
        return Ok(None);
    }
    let (mut cluster, status) = (cluster.on(context.platform), base.status.as_ref());
    let observed = dereference(&context.client, &context.kafka, &context.user_secrets, &cluster, status);
    let mut observed = Box::pin(observed).await.map_err(PassError::Dereference)?;
    let Some(replicas) = observed.stateful_set.as_ref().map(current_replicas) else { return Ok(None) };
    observed.named.retain(|named| ["Secret", "StatefulSet"].contains(&named.kind));
    check_names(&cluster, &observed)?;
    if let Some(running) = template_config(&cluster, &observed) {
        cluster.config = running;
    }
    cluster.rules = select_rules(resource, &cluster, &observed, context);
    let access = Box::pin(write_access(&cluster, &observed, context, now)).await;
    let wanted = plan::certificates(&cluster, &observed, replicas, now);
    certificates::write(&cluster, wanted.as_ref(), context, now).await?;
    access.map(Some)
}

/// The `acl.rules` of `resource`, if they are valid and were written for the settings that `cluster` has. With other
/// settings, such as another `acl.otherwise`, they could allow more than intended. The brokers then keep their rules.
fn select_rules(
    resource: Option<&MqttCluster>,
    cluster: &ValidatedCluster,
    observed: &Observed,
    context: &Context,
) -> RulesFile {
    if let Some(Ok((wanted, refusals))) = resource.map(inspect) {
        let wanted = wanted.on(context.platform);
        let [new, old] =
            [&wanted.config, &cluster.config].map(|it| (&it.acl, &it.auth, &it.listeners, &it.tenants));
        if new == old && !refusals.iter().any(|refusal| matches!(refusal, Refusal::Rules(_))) {
            return wanted.rules;
        }
    }
    let file = cluster
        .access_secret()
        .and_then(|name| observed.access.file(&Source::Secret(name), CLUSTER_RULES).ok());
    let kept = file.and_then(|bytes| rules::parse(bytes).ok());
    kept.map_or_else(
        || cluster.rules.clone(),
        |kept| RulesFile { rules: kept.rules, ..cluster.rules.clone() },
    )
}
