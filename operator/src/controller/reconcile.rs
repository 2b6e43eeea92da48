//! One reconcile pass: validate, read, plan, build, apply, and write the status.

pub(crate) mod access;
mod adoption;
mod certificates;
mod embedded_health;
mod events;
pub(super) mod fallback;
mod monitoring;
mod network_policy;
mod placement;
mod restore;
mod restored_fields;
mod rollout;
mod streams;
mod topic_loss;
mod valid_spec;
mod volume;

use crate::clients::authority::AuthorityError;
use crate::clients::kafka::KafkaObserver;
use crate::controller::apply::{ApplyError, FIELD_MANAGER, Restarts, apply, delete_surplus, describe};
use crate::controller::bridges::{BUFFER_NOT_READY, SECRET_MISSING, select_bridges};
use crate::controller::broker_config::bridges::Fallback;
use crate::controller::build::build;
use crate::controller::certificates::ClusterIdentity;
use crate::controller::dereference::user_secrets::UserSecrets;
use crate::controller::dereference::{Observed, dereference};
use crate::controller::membership::Membership;
use crate::controller::ownership::{NameConflict, check_names};
use crate::controller::plan::pods::broker_pods;
use crate::controller::plan::step::{Step, next_step};
use crate::controller::plan::stop::check_groups;
use crate::controller::plan::{Operation, Plan, awaits_former_pods, current_replicas, plan};
use crate::controller::platform::Platform;
use crate::controller::status::events::Notice;
use crate::controller::status::{
    NOT_POWER_LOSS_DURABLE, QUIET_PERIOD, backup, build_report, failed_status, next_load_report,
    refused_status, unapplied, with_refusal, zones,
};
use crate::controller::streams::{Catalogs, take_up};
use crate::controller::validate::{Refusal, Store, ValidatedCluster, validate};
use crate::metrics::{Metrics, Outcome};
use k8s_openapi::jiff::Timestamp;
use kube::api::{Patch, PatchParams};
use kube::runtime::events::{Event, EventType, Recorder};
use kube::{Api, Client, Resource, ResourceExt};
use serde_json::json;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tidemill_contract::topics::Alteration;
use tidemill_crds::{MqttCluster, MqttClusterStatus, condition};
use tidemill_kafka::CreateError;
use tokio::sync::Semaphore;
use tracing::warn;

/// Deadline of one pass. A call that hangs delays only its own cluster.
const PASS_TIMEOUT: Duration = Duration::from_secs(60);
/// Time to the next pass over a cluster that is ready: Kafka and some objects are not watched.
const RECHECK_READY: Duration = Duration::from_secs(60);
/// Time to the next pass over a cluster that is changing or not healthy.
pub(super) const RECHECK_UNSETTLED: Duration = Duration::from_secs(15);
/// The same while a broker is down or restarts, because some rules depend on elapsed time.
const RECHECK_BROKERS: Duration = Duration::from_secs(5);
/// The same while the pods of a deleted cluster terminate.
const RECHECK_FORMER_PODS: Duration = Duration::from_secs(1);
/// The same while a request to Kafka is pending.
const RECHECK_KAFKA: Duration = Duration::from_secs(3);
/// Deadline of an event and of a status that report a failure.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);
const CRD_OUTDATED: &str = "the MqttCluster CRD is older than the operator, so the brokers and the status are not \
    updated; upgrade the chart tidemill-crds";

/// What all passes share.
pub struct Context {
    pub client: Client,
    pub kafka: KafkaObserver,
    /// Image of new clusters whose spec names none.
    pub default_image: String,
    /// Volume types that `spec.pod.volumes` may use besides the default ones.
    pub extra_volume_types: Vec<String>,
    pub platform: Platform,
    /// One cluster at a time hashes passwords, because a hash takes 19 MiB.
    pub hashing: Semaphore,
    pub user_secrets: UserSecrets,
    pub metrics: Arc<Metrics>,
    /// Publishes events of the clusters.
    pub recorder: Recorder,
}

/// A pass failed. It is repeated with back-off.
#[derive(Debug, thiserror::Error)]
pub enum PassError {
    #[error("reading the MqttCluster failed: {}", describe(.0))]
    Resource(#[source] kube::Error),
    #[error("reading the cluster's objects failed: {}", describe(.0))]
    Dereference(#[source] kube::Error),
    #[error(transparent)]
    Name(#[from] NameConflict),
    #[error(transparent)]
    Authority(#[from] AuthorityError),
    #[error(transparent)]
    Apply(#[from] ApplyError),
    #[error(transparent)]
    Topics(#[from] CreateError),
    #[error("writing the status failed: {}", describe(.0))]
    Status(#[source] kube::Error),
    #[error("cannot get random numbers from the operating system")]
    Random,
    #[error("reconcile timed out after {} s", PASS_TIMEOUT.as_secs())]
    TimedOut,
}

/// Reconciles the cluster that `cached` names once. Returns after which time to do it again; `None` when only a change of
/// the cluster matters.
///
/// The pass uses the resource as the API server has it now. An older spec from the watch cache would delete the streams
/// and brokers that were added since, and an older status would lack the ids of the topics.
///
/// # Errors
///
/// [`PassError`], which has been reported in the status and as an event by then, unless the resource could not be read.
pub async fn reconcile(cached: &MqttCluster, context: &Context) -> Result<Option<Duration>, PassError> {
    let started = Instant::now();
    let clusters =
        Api::<MqttCluster>::namespaced(context.client.clone(), &cached.namespace().unwrap_or_default());
    let read = async { clusters.get_opt(&cached.name_any()).await.map_err(PassError::Resource) };
    let read = in_time(read).await;
    let count_failure =
        |_: &PassError| context.metrics.count_pass(Outcome::Failed, started.elapsed().as_secs_f64());
    let Some(cluster) = &read.inspect_err(count_failure)? else { return Ok(None) };
    let passed = in_time(Box::pin(pass(cluster, context))).await;
    let outcome = match &passed {
        Ok((outcome, _)) => *outcome,
        Err(PassError::TimedOut) => Outcome::TimedOut,
        Err(_) => Outcome::Failed,
    };
    context.metrics.count_pass(outcome, started.elapsed().as_secs_f64());
    match passed {
        Ok((_, again)) => Ok(again),
        Err(error) => {
            report_failure(cluster, context, &error).await;
            Err(error)
        }
    }
}

async fn in_time<T>(work: impl Future<Output = Result<T, PassError>>) -> Result<T, PassError> {
    tokio::time::timeout(PASS_TIMEOUT, work).await.unwrap_or(Err(PassError::TimedOut))
}

async fn pass(cluster: &MqttCluster, context: &Context) -> Result<(Outcome, Option<Duration>), PassError> {
    if cluster.metadata.deletion_timestamp.is_some() {
        // The garbage collector deletes all objects by their owner references. Topics are kept.
        return Ok((Outcome::Done, None));
    }
    if !cluster.has_current_schema() {
        // A write of the status would store the pruned spec.
        warn!(cluster = cluster.name_any(), "{CRD_OUTDATED}");
        publish(cluster, context, "CrdOutdated", CRD_OUTDATED).await;
        context.metrics.set_ready(&cluster.namespace().unwrap_or_default(), &cluster.name_any(), false);
        Box::pin(fallback::update_credentials(&cluster.metadata, context)).await;
        return Ok((Outcome::Refused, Some(RECHECK_UNSETTLED)));
    }
    let now = Timestamp::now();
    let repeat = Ok((Outcome::Done, Some(Duration::ZERO)));
    let (outcome, report) = match Box::pin(prepare(cluster, context)).await {
        Ok(prepared) => match Box::pin(apply_spec(cluster, prepared, Attempt::First, context, now)).await? {
            Some(report) => (Outcome::Done, report),
            None => return repeat,
        },
        Err(Obstacle::Adopted) => return repeat,
        Err(Obstacle::Rejected(refusal)) => {
            publish(cluster, context, "SpecInvalid", &refusal.to_string()).await;
            let report = match Box::pin(fallback::apply_last_valid(cluster, context, now)).await {
                Ok(report) => {
                    Report { status: with_refusal(report.status, cluster, &refusal, now), ..report }
                }
                Err(access) => Report {
                    status: refused_status(cluster, &refusal, &access, now),
                    notices: Vec::new(),
                    again: RECHECK_UNSETTLED,
                },
            };
            (Outcome::Refused, report)
        }
        Err(Obstacle::Failed(error)) => {
            drop(Box::pin(fallback::apply_last_valid(cluster, context, now)).await);
            return Err(error);
        }
    };
    let is_ready = is_true(&report.status, condition::READY);
    context.metrics.set_ready(&cluster.namespace().unwrap_or_default(), &cluster.name_any(), is_ready);
    write_status(cluster, report.status, context).await.map_err(PassError::Status)?;
    for notice in report.notices {
        events::publish(cluster, context, notice).await;
    }
    Ok((outcome, Some(report.again)))
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Attempt {
    First,
    /// The first attempt could not use the spec of the resource.
    Fallback,
}

/// A spec that can be applied, and the objects of its cluster.
struct Prepared {
    cluster: ValidatedCluster,
    observed: Observed,
    catalogs: Option<Catalogs>,
    volume: Option<volume::Mismatch>,
}

/// Why a spec is not applied in this pass.
enum Obstacle {
    /// The objects must be read again.
    Adopted,
    Rejected(Refusal),
    Failed(PassError),
}

impl From<Refusal> for Obstacle {
    fn from(refusal: Refusal) -> Self {
        Self::Rejected(refusal)
    }
}

struct Report {
    status: MqttClusterStatus,
    /// Published after the status is stored.
    notices: Vec<Notice>,
    /// The time to the next pass.
    again: Duration,
}

/// Checks the spec against the existing objects, and adopts those without an owner.
async fn prepare(resource: &MqttCluster, context: &Context) -> Result<Prepared, Obstacle> {
    let (mut cluster, old) = (admit(resource, context)?, resource.status.as_ref());
    let observed = dereference(&context.client, &context.kafka, &context.user_secrets, &cluster, old);
    let observed =
        Box::pin(observed).await.map_err(|error| Obstacle::Failed(PassError::Dereference(error)))?;
    check_names(&cluster, &observed).map_err(|error| Obstacle::Failed(error.into()))?;
    let adopted = Box::pin(adoption::adopt(&context.client, &cluster, &observed)).await;
    if adopted.map_err(|error| Obstacle::Failed(error.into()))? {
        return Err(Obstacle::Adopted);
    }
    if is_restoring(resource, &observed) {
        cluster.replicas = 0;
    }
    let volume = volume::resize(&context.client, &mut cluster, &observed).await;
    check_groups(&cluster, &observed)?;
    select_bridges(&mut cluster, &observed)?;
    let catalogs = take_up(&mut cluster, &observed)?;
    Ok(Prepared { cluster, observed, catalogs, volume })
}

/// Writes everything except the status. `None` if the objects must be read again.
async fn apply_spec(
    cluster: &MqttCluster,
    Prepared { cluster: mut validated, mut observed, catalogs, volume }: Prepared,
    attempt: Attempt,
    context: &Context,
    now: Timestamp,
) -> Result<Option<Report>, PassError> {
    let (old, image) = (cluster.status.as_ref(), &context.default_image);
    let mut plan = plan(&validated, &observed, image, now);
    let (mut shortfall, mut identity) = (access::Shortfall::default(), None);
    let mut valid_generation = old.and_then(|old| old.valid_generation);
    if !validated.paused {
        // These come first, so that the failure of another object cannot delay a revocation or a renewal.
        let access = Box::pin(access::write_access(&validated, &observed, context, now)).await;
        identity = certificates::write(&validated, plan.certificates.as_ref(), context, now).await?;
        shortfall = access?;
        if attempt == Attempt::First {
            valid_generation = valid_spec::store(&context.client, cluster, &validated).await?;
            warn_once_per_generation(cluster, &validated, context).await;
        }
    }
    if Box::pin(topic_loss::accept(cluster, &validated, &mut plan, &observed, context)).await? {
        return Ok(None);
    }
    plan.unusable_files.extend(shortfall.failed_test);
    if let Some(catalogs) = catalogs {
        let streams =
            Box::pin(streams::write_streams(cluster, &validated, &catalogs, &observed, context)).await?;
        plan = plan.with_streams(streams, catalogs.next, &mut validated, &observed, image, now);
    }
    let has_config = validated.bridges.fallback != Some(Fallback::NoConfig);
    if has_config && !validated.paused && !awaits_former_pods(&observed, now) {
        let identity = identity.as_ref();
        Box::pin(write_brokers(cluster, &validated, identity, &mut plan, &mut observed, context, now))
            .await?;
    }
    let warnings = events::read_pod_warnings(context, &broker_pods(&validated, &observed), now).await;
    observed.pod_events = warnings;
    let (mut status, mut notices) = build_report(old, &validated, &plan, &observed, now);
    status.valid_generation = valid_generation;
    notices.extend(monitoring::reconcile(&context.client, &validated, old, &mut status, now).await);
    let status = Box::pin(report_pods(status, cluster, &validated, &observed, context, now)).await;
    let status = Box::pin(run_restore(status, cluster, (&validated, &plan, &observed), context, now)).await;
    let regular = next_pass(&status, &plan, shortfall.refused_users, now);
    let again = early_pass(&validated, &observed, context, now).map_or(regular, |early| early.min(regular));
    let status = volume::report(status, cluster, volume, now);
    let status = unapplied::report_undenied(status, cluster, &shortfall.undenied, now);
    let status = unapplied::report(status, cluster, &observed.services, now);
    Ok(Some(Report { status, notices, again }))
}

fn is_restoring(resource: &MqttCluster, observed: &Observed) -> bool {
    backup::is_restoring(
        resource,
        observed.stateful_set.as_ref().is_some_and(|set| current_replicas(set) > 0),
    )
}

async fn run_restore(
    status: MqttClusterStatus,
    resource: &MqttCluster,
    (cluster, plan, observed): (&ValidatedCluster, &Plan, &Observed),
    context: &Context,
    now: Timestamp,
) -> MqttClusterStatus {
    let Some(restore) = &resource.spec.restore else { return status };
    let restoration = restore::Restoration { client: &context.client, cluster, restore, plan, now };
    let state = match is_restoring(resource, observed) {
        true => restoration.advance(observed).await,
        false => restoration.finish().await,
    };
    backup::report_restore(status, resource, &state, now)
}

/// Adds the backups, and the zones of a cluster or the health of an embedded broker.
async fn report_pods(
    mut status: MqttClusterStatus,
    resource: &MqttCluster,
    cluster: &ValidatedCluster,
    observed: &Observed,
    context: &Context,
    now: Timestamp,
) -> MqttClusterStatus {
    let pods = broker_pods(cluster, observed);
    if cluster.config.backup.is_some() {
        let owner = Membership::from_leases(&cluster.name, &observed.leases).groups.remove(&0).flatten();
        let coordinator = pods.iter().find(|pod| !cluster.has_leases() || owner.as_deref() == Some(pod.name));
        status = backup::report_backups(
            status,
            resource,
            embedded_health::read_metrics(coordinator).await.as_deref(),
            now,
        );
    }
    if cluster.has_leases() {
        return zones::report(status, resource, &placement::read(&context.client, &pods).await, now);
    }
    let affected = embedded_health::read(&pods, &mut status).await;
    unapplied::report_embedded(status, resource, affected.as_deref(), now)
}

/// The time to the next pass while previous pods terminate, a request to Kafka is pending, or a broker loads state.
fn early_pass(
    cluster: &ValidatedCluster,
    observed: &Observed,
    context: &Context,
    now: Timestamp,
) -> Option<Duration> {
    let is_asking_kafka = observed.kafka_access.as_ref().is_some_and(|it| context.kafka.is_pending(it));
    let delays = [
        awaits_former_pods(observed, now).then_some(RECHECK_FORMER_PODS),
        is_asking_kafka.then_some(RECHECK_KAFKA),
        next_load_report(cluster, observed, now),
    ];
    delays.into_iter().flatten().min()
}

/// The time after which the plan or the status can change although no watched object does.
fn next_pass(status: &MqttClusterStatus, plan: &Plan, refused_users: usize, now: Timestamp) -> Duration {
    let has_reason = |reason: &str| status.conditions.iter().any(|condition| condition.reason == reason);
    let is_steady = plan.operation == Operation::Steady
        && !has_reason(BUFFER_NOT_READY)
        && !has_reason("NoBackup")
        && !is_true(status, condition::DEGRADED);
    // Secrets are not watched.
    let lacks_secret = has_reason(SECRET_MISSING);
    let has_access = refused_users == 0 && !lacks_secret && plan.unusable_files.is_empty();
    let regular = if is_true(status, condition::PROGRESSING)
        || !is_true(status, condition::MEMBERSHIP_HEALTHY)
    {
        RECHECK_BROKERS
    } else if is_true(status, condition::READY) && has_access && is_steady && plan.topics.missing.is_empty() {
        RECHECK_READY
    } else {
        RECHECK_UNSETTLED
    };
    let step_at = if let Step::Wait { until, .. } = plan.step { until } else { None };
    let recovered_at = status.kafka_recovered_at.as_ref().map(|since| since.0 + QUIET_PERIOD);
    let deadlines = step_at.into_iter().chain(recovered_at);
    deadlines
        .map(|at| Duration::try_from(at.duration_since(now)).unwrap_or_default())
        .fold(regular, Duration::min)
}

/// Applies the objects, and then takes the next step of a rolling restart.
async fn write_brokers(
    resource: &MqttCluster,
    cluster: &ValidatedCluster,
    identity: Option<&ClusterIdentity>,
    plan: &mut Plan,
    observed: &mut Observed,
    context: &Context,
    now: Timestamp,
) -> Result<(), PassError> {
    let before = observed.stateful_set.as_ref().map(current_replicas);
    let written = write_objects(cluster, identity, plan, observed, context).await;
    let Some(set) = &observed.stateful_set else { return written };
    let after = current_replicas(set);
    if let Some(before) = before.filter(|before| *before != after) {
        let note = format!("scaling from {before} to {after} brokers");
        events::publish(resource, context, Notice::normal("Scaling", note)).await;
    }
    written?;
    plan.step = rollout::take_step(resource, set, next_step(cluster, plan, observed, now), context).await?;
    Ok(())
}

/// Validates the spec, also against the operator's own settings.
fn admit(cluster: &MqttCluster, context: &Context) -> Result<ValidatedCluster, Refusal> {
    let validated = validate(cluster)?;
    validated.pod.check_volume_types(&context.extra_volume_types)?;
    Ok(validated.on(context.platform))
}

/// Writes the topics and the objects of the brokers. Topics come first, because brokers wait for new ones and refuse weak ones. If Kafka
/// is away, the objects are applied all the same: that must not block a change of the cluster.
async fn write_objects(
    cluster: &ValidatedCluster,
    identity: Option<&ClusterIdentity>,
    plan: &mut Plan,
    observed: &mut Observed,
    context: &Context,
) -> Result<(), PassError> {
    Box::pin(network_policy::write(&context.client, cluster)).await?;
    let changed = change_topics(cluster, plan, observed, context).await;
    plan.decide_restarts(cluster, observed);
    let objects = build(cluster, plan, identity);
    let restarts = if plan.holds_brokers { Restarts::Held } else { Restarts::Allowed };
    observed.stateful_set = Some(apply(&context.client, &cluster.namespace, &objects, restarts).await?);
    delete_surplus(&context.client, &cluster.namespace, &plan.surplus).await?;
    Ok(changed?)
}

/// Creates missing topics and alters weak ones, and takes out of the plan what is altered. New topics stay in it until a
/// pass has seen them.
async fn change_topics(
    cluster: &ValidatedCluster,
    plan: &mut Plan,
    observed: &Observed,
    context: &Context,
) -> Result<(), CreateError> {
    let Some(access) = &observed.kafka_access else { return Ok(()) };
    if !plan.changes_topics(cluster) {
        return Ok(());
    }
    match context.kafka.change(access, plan.topics.clone()).await {
        Ok(rejected) => {
            plan.topics.alterations.clear();
            plan.topics.improvements.clear();
            let is_rejected = |low: &Alteration| {
                let mut of_topic = rejected.iter().filter(|rejection| rejection.topic == low.topic);
                of_topic.any(|rejection| rejection.settings.keys().any(|key| low.settings.contains_key(key)))
            };
            plan.topics.shortfalls.retain(is_rejected);
            plan.rejected_settings = rejected;
            Ok(())
        }
        // Somebody else has to do it: the status says what.
        Err(refusal @ CreateError::Alteration { .. }) => {
            plan.topics.problems.push(refusal.to_string());
            Ok(())
        }
        Err(error) => Err(error),
    }
}

async fn report_failure(cluster: &MqttCluster, context: &Context, error: &PassError) {
    let message = error.to_string();
    publish(cluster, context, "ReconcileFailed", &message).await;
    let status = failed_status(cluster, &message, Timestamp::now());
    let written = tokio::time::timeout(REPORT_TIMEOUT, write_status(cluster, status, context)).await;
    match written {
        Ok(Ok(())) => {}
        Ok(Err(error)) => {
            warn!(cluster = cluster.name_any(), %error, "cannot report the failure in the status")
        }
        Err(_) => {
            warn!(cluster = cluster.name_any(), "cannot report the failure in the status: request timed out")
        }
    }
}

/// Publishes the warning once per generation of the spec. The condition `TopicsReady` repeats it permanently.
async fn warn_once_per_generation(cluster: &MqttCluster, validated: &ValidatedCluster, context: &Context) {
    let seen = cluster.status.as_ref().and_then(|status| status.observed_generation);
    let Store::Kafka { kafka, .. } = &validated.store else { return };
    if kafka.replication_factor == 1 && seen != Some(validated.generation) {
        publish(cluster, context, "SingleReplica", NOT_POWER_LOSS_DURABLE).await;
    }
}

async fn publish(cluster: &MqttCluster, context: &Context, reason: &str, note: &str) {
    let event = Event {
        type_: EventType::Warning,
        reason: reason.to_owned(),
        note: Some(note.chars().take(1_000).collect()),
        action: "Reconcile".to_owned(),
        secondary: None,
    };
    let reference = cluster.object_ref(&());
    let published = context.recorder.publish(&event, &reference);
    match tokio::time::timeout(REPORT_TIMEOUT, published).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => warn!(cluster = cluster.name_any(), %error, "cannot publish the event"),
        Err(_) => warn!(cluster = cluster.name_any(), "cannot publish the event: request timed out"),
    }
}

fn is_true(status: &MqttClusterStatus, type_: &str) -> bool {
    status.conditions.iter().any(|condition| condition.type_ == type_ && condition.status == "True")
}

/// Writes the status only if it differs, because every write triggers another pass.
async fn write_status(
    cluster: &MqttCluster,
    status: MqttClusterStatus,
    context: &Context,
) -> Result<(), kube::Error> {
    if cluster.status.as_ref() == Some(&status) {
        return Ok(());
    }
    let namespace = cluster.namespace().unwrap_or_default();
    // The UID makes the patch fail if the resource was deleted and created again during the pass.
    let patch = json!({
        "metadata": {"uid": cluster.uid()},
        "apiVersion": MqttCluster::api_version(&()),
        "kind": MqttCluster::kind(&()),
        "status": status,
    });
    let written = Api::<MqttCluster>::namespaced(context.client.clone(), &namespace)
        .patch_status(&cluster.name_any(), &PatchParams::apply(FIELD_MANAGER).force(), &Patch::Apply(patch))
        .await;
    match written {
        Ok(_) => Ok(()),
        // The resource was deleted during the pass.
        Err(kube::Error::Api(response)) if response.is_not_found() => Ok(()),
        Err(error) => Err(error),
    }
}
