//! The conditions of a cluster, with messages for the user. Pure.

use super::{Replicas, kafka, loading, members, pods, store};
use crate::controller::dereference::Observed;
use crate::controller::membership::Membership;
use crate::controller::plan::pods::{BrokerPod, missing_pods};
use crate::controller::plan::step::Step;
use crate::controller::plan::stop::{StopCause, lingering_pod, unproven_holders};
use crate::controller::plan::{Operation, Plan, last_ready_broker};
use crate::controller::topics::{self, KafkaObservation};
use crate::controller::validate::{Store, ValidatedCluster};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use tidemill_contract::admin::trouble::{Affected, HealthIssue, UNDEFINED_STREAMS};
use tidemill_crds::{Kafka, MqttClusterStatus, TopicManagement, condition};

/// Kafka keeps a single copy and does not flush each record to the disk.
pub(crate) const NOT_POWER_LOSS_DURABLE: &str = "with replicationFactor 1, a power failure can lose acknowledged messages because Kafka does not sync each write to disk";
/// Brokers that are not ready this long after the beginning of a change count as a problem.
const START_TIMEOUT: SignedDuration = SignedDuration::from_mins(10);
const PAUSED: &str = "reconciliation is paused by spec.paused; changes of users, including revocations, wait";
pub(super) const STOPPED: &str = "the cluster is stopped because spec.replicas is 0";
/// Enough for a command that names 64 brokers. Kubernetes allows 32,768 bytes.
const MESSAGE_LENGTH_MAX: usize = 16_384;

/// The `status` of a condition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConditionStatus {
    True,
    False,
    Unknown,
}

impl ConditionStatus {
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::True => "True",
            Self::False => "False",
            Self::Unknown => "Unknown",
        }
    }

    fn of(holds: bool) -> Self {
        if holds { Self::True } else { Self::False }
    }
}

/// A condition without its transition time, which depends on the status before.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    pub type_: &'static str,
    pub status: ConditionStatus,
    /// One word for machines.
    pub reason: &'static str,
    /// At most 16,384 bytes.
    pub message: String,
}

impl Finding {
    /// Cuts a message that is too long.
    #[must_use]
    pub fn new(type_: &'static str, status: ConditionStatus, reason: &'static str, message: &str) -> Self {
        Self { type_, status, reason, message: shorten(message, MESSAGE_LENGTH_MAX).to_owned() }
    }

    fn holds(&self) -> bool {
        self.status == ConditionStatus::True
    }
}

/// Drops whole clauses from the end if possible, so that no partial command remains.
pub(super) fn shorten(message: &str, bytes_max: usize) -> &str {
    if message.len() <= bytes_max {
        return message;
    }
    let start = &message[..message.floor_char_boundary(bytes_max)];
    start.rsplit_once("; ").map_or(start, |(clauses, _)| clauses)
}

/// What the conditions are derived from.
pub(crate) struct Facts<'a> {
    pub(crate) cluster: &'a ValidatedCluster,
    pub(crate) plan: &'a Plan,
    pub(crate) observed: &'a Observed,
    pub(crate) membership: &'a Membership,
    pub(crate) replicas: Replicas,
    pub(crate) pods: &'a [BrokerPod<'a>],
    /// The status before this pass.
    pub(crate) old: Option<&'a MqttClusterStatus>,
    pub(crate) now: Timestamp,
}

impl Facts<'_> {
    /// The condition before this pass.
    pub(super) fn before(&self, type_: &str) -> Option<&Condition> {
        self.old?.conditions.iter().find(|condition| condition.type_ == type_)
    }

    /// The health issues that brokers report, each with the broker's name.
    pub(super) fn reported(&self, is_meant: impl Fn(&HealthIssue) -> bool) -> Vec<String> {
        let of_all = self.membership.members.iter().flat_map(|(name, member)| {
            // A broker that joins has no sessions yet, and one that drains hands its partition groups over.
            let serves = self.membership.is_serving(name);
            let troubles =
                member.troubles.iter().filter(move |it| serves || it.affected != Affected::PartitionGroups);
            troubles.map(move |trouble| (name, trouble))
        });
        of_all
            .filter(|(_, trouble)| is_meant(trouble))
            .map(|(name, trouble)| format!("{name}: {trouble}"))
            .collect()
    }

    /// Whether brokers that are not ready may still be starting: the last pass saw a change under way, and it began less
    /// than ten minutes ago.
    fn is_starting(&self) -> bool {
        self.before(condition::PROGRESSING).is_none_or(|progressing| {
            progressing.status == ConditionStatus::True.as_str()
                && self.now.duration_since(progressing.last_transition_time.0) < START_TIMEOUT
        })
    }
}

pub(crate) fn findings(facts: &Facts<'_>, kafka_ready: Option<Finding>) -> Vec<Finding> {
    let cluster = facts.cluster;
    let is_slow = kafka_ready.as_ref().is_some_and(|finding| finding.reason == kafka::SLOW);
    let mut findings = Vec::from_iter(kafka_ready);
    if let (Store::Kafka { kafka, .. }, Some(seen)) = (&cluster.store, &facts.observed.kafka) {
        findings.push(topics_ready(facts.plan, seen, kafka));
    }
    findings.extend(store::store_ready(facts, &findings));
    let membership = membership_healthy(facts);
    let progressing = progressing(facts, &membership);
    let of_store = findings
        .iter()
        .find(|finding| finding.status == ConditionStatus::False && finding.reason != CREATING);
    let of_store = of_store.map(|finding| (finding.reason, finding.message.clone()));
    let is_database_failing = of_store.is_some() && cluster.store == Store::Database;
    // The advice of the brokers is for clusters without the operator.
    let has_topic_advice = !facts.plan.topics.problems.is_empty();
    let of_brokers = |reason, affected| problem(reason, &facts.reported(|it| it.affected == affected));
    let problems: Vec<_> = [
        of_store,
        waiting_for_files(facts),
        members::lost_majority(facts),
        pods::held_upgrade(facts),
        pods::incompatible_image(facts),
        pods::failing_pods(facts),
        problem(
            "UsersNotServed",
            &facts.reported(|it| {
                blocks_users(it)
                    && !(has_topic_advice && it.affected == Affected::Topics && !is_about_stream(cluster, it))
                    && (!is_database_failing || it.affected == Affected::Membership)
                    && !(is_slow && kafka::is_stalled_write(it))
                    && loading::remaining_load_time(it, facts.now).is_none()
            }),
        ),
        of_brokers("MemoryHigh", Affected::Memory),
        of_brokers("ClockOff", Affected::Clock),
        super::live_settings::config_not_applied(facts.membership),
    ]
    .into_iter()
    .flatten()
    .collect();
    let mut degraded = degraded(cluster, &progressing, &membership, &problems, facts.replicas);
    let ready = ready(cluster, &progressing, &degraded, &membership, facts.replicas);
    let connecting = findings.iter().find(|finding| ready.holds() && finding.reason == store::CONNECTING);
    let ready = connecting
        .map_or(ready, |it| Finding::new(condition::READY, ConditionStatus::False, it.reason, &it.message));
    findings.push(ready);
    if !degraded.holds() && !facts.plan.unusable_files.is_empty() {
        // The cluster stays ready, because running brokers keep the files that they have.
        let message =
            format!("a broker that restarts cannot use its files: {}", facts.plan.unusable_files.join("; "));
        degraded = Finding::new(condition::DEGRADED, ConditionStatus::True, "FileUnusable", &message);
    }
    findings.push(available(facts));
    findings.push(paused(cluster));
    findings.extend([progressing, membership, degraded, access_ready(facts)]);
    findings
}

fn problem(reason: &'static str, reports: &[String]) -> Option<(&'static str, String)> {
    (!reports.is_empty()).then(|| (reason, reports.join("; ")))
}

fn is_about_stream(cluster: &ValidatedCluster, issue: &HealthIssue) -> bool {
    matches!(&cluster.store, Store::Kafka { topics, .. } if issue.reason.contains(&topics.stream("")))
}

/// Whether sessions or publishes wait.
fn blocks_users(trouble: &HealthIssue) -> bool {
    match trouble.affected {
        Affected::Topics
        | Affected::Membership
        | Affected::Appends
        | Affected::PartitionGroups
        | Affected::Partitions => true,
        Affected::Streams => !trouble.reason.starts_with(UNDEFINED_STREAMS),
        Affected::Storage
        | Affected::Clock
        | Affected::Access
        | Affected::Memory
        | Affected::Config
        | Affected::Backups
        | Affected::Bridges => false,
    }
}

/// Brokers that run keep the files that they have. Only one that has to start is held up by an unusable file.
fn waiting_for_files(Facts { cluster, plan, replicas, .. }: &Facts<'_>) -> Option<(&'static str, String)> {
    let must_start = plan.operation != Operation::Steady || replicas.ready < cluster.replicas;
    (must_start && !plan.unusable_files.is_empty()).then(|| ("FileUnusable", plan.unusable_files.join("; ")))
}

fn access_ready(facts: &Facts<'_>) -> Finding {
    let finding =
        |status, reason, message: &str| Finding::new(condition::ACCESS_READY, status, reason, message);
    let told = facts.reported(|trouble| trouble.affected == Affected::Access);
    if !facts.plan.unusable_files.is_empty() {
        finding(ConditionStatus::False, "FileUnusable", &facts.plan.unusable_files.join("; "))
    } else if !told.is_empty() {
        finding(ConditionStatus::False, "ReportedByBrokers", &told.join("; "))
    } else {
        finding(ConditionStatus::True, "NoFault", "no known problems with certificates, users or ACLs")
    }
}

/// The reason while the operator creates missing topics. It is no problem: the next pass finds them.
const CREATING: &str = "Creating";

fn topics_ready(plan: &Plan, seen: &KafkaObservation, kafka: &Kafka) -> Finding {
    let finding =
        |status, reason, message: &str| Finding::new(condition::TOPICS_READY, status, reason, message);
    match seen {
        KafkaObservation::Reached { .. } => {}
        KafkaObservation::InUse { reason } => return finding(ConditionStatus::False, "InUse", reason),
        KafkaObservation::Unreachable { .. } => {
            return finding(ConditionStatus::Unknown, "KafkaUnreachable", "Kafka is unreachable");
        }
        KafkaObservation::NoCredentials { .. } => {
            return finding(
                ConditionStatus::Unknown,
                "KafkaUnreachable",
                "the Kafka credentials are unusable",
            );
        }
    }
    let connection = format!("--bootstrap-server {}", kafka.bootstrap_servers);
    if let Some(refusal) = topics::refusal(&plan.topics, &connection) {
        return finding(ConditionStatus::False, "Mismatch", &refusal);
    }
    if !plan.topics.missing.is_empty() {
        let names: Vec<_> = plan.topics.missing.iter().map(|topic| topic.name.as_str()).collect();
        return match kafka.topic_management {
            TopicManagement::Managed => {
                finding(ConditionStatus::False, CREATING, &format!("creating topics: {}", names.join(", ")))
            }
            TopicManagement::Observe => {
                finding(ConditionStatus::False, "Missing", &format!("missing topics: {}", names.join(", ")))
            }
        };
    }
    let rejected = topics::rejections(&plan.rejected_settings);
    if let Some(shortfall) = plan.topics.shortfall(&connection) {
        return finding(ConditionStatus::False, "BelowMinimum", &(shortfall + &rejected));
    }
    let (reason, message) = match kafka.replication_factor {
        1 => ("SingleReplica", NOT_POWER_LOSS_DURABLE),
        _ => ("AsSpecified", "all topics match the spec"),
    };
    finding(ConditionStatus::True, reason, &format!("{message}{rejected}"))
}

fn progressing(facts: &Facts<'_>, membership: &Finding) -> Finding {
    let Facts { cluster, plan, replicas, .. } = facts;
    if cluster.paused {
        return Finding::new(condition::PROGRESSING, ConditionStatus::False, "Paused", PAUSED);
    }
    if let Some((reason, message)) = pods::held_upgrade(facts).filter(|_| plan.operation == Operation::Roll) {
        return Finding::new(condition::PROGRESSING, ConditionStatus::False, reason, &message);
    }
    let finding =
        |reason, message: &str| Finding::new(condition::PROGRESSING, ConditionStatus::True, reason, message);
    let unsettled = unsettled_pod(facts).unwrap_or_default();
    match plan.operation {
        Operation::Create => finding("Creating", "creating the brokers"),
        Operation::Expand => finding("Expanding", &format!("scaling up to {} brokers", cluster.replicas)),
        Operation::Shrink => {
            let kept = last_ready_broker(cluster, plan.replicas, facts.pods)
                .map(|pod| format!("; {pod} stays until another broker is ready"));
            finding(
                "Shrinking",
                &format!("scaling down to {} brokers{}", cluster.replicas, kept.unwrap_or_default()),
            )
        }
        Operation::Stop(_) if plan.replicas > 0 => {
            let (obstacle, groups) = (lingering_pod(facts.pods).unwrap_or_default(), cluster.group_count());
            let message = format!(
                "waiting for {obstacle} before all brokers stop to increase partitionGroups to {groups}"
            );
            finding("Settling", &message)
        }
        Operation::Stop(cause) => finding("Stopping", &stopping(facts, cause)),
        Operation::Roll if plan.holds_brokers => Finding::new(
            condition::PROGRESSING,
            ConditionStatus::False,
            "Held",
            "the rolling restart is on hold because restarted brokers would fail to start; see AccessReady and StoreReady",
        ),
        Operation::Roll => finding("Rolling", &rolling(facts)),
        Operation::Steady if !replicas.current => {
            finding("Settling", "waiting for the broker pods to match the spec")
        }
        Operation::Steady if !unsettled.is_empty() => {
            finding("Settling", &format!("waiting for {unsettled}"))
        }
        Operation::Steady
            if facts.is_starting() && (replicas.ready < cluster.replicas || !membership.holds()) =>
        {
            finding("Starting", "the brokers are starting")
        }
        Operation::Steady => super::live_settings::reconfiguring(facts).unwrap_or_else(|| {
            Finding::new(condition::PROGRESSING, ConditionStatus::False, "Steady", "no change is in progress")
        }),
    }
}

fn unsettled_pod(Facts { cluster, pods, .. }: &Facts<'_>) -> Option<String> {
    let leaving = pods.iter().find(|pod| pod.is_terminating() || pod.ordinal >= cluster.replicas);
    let leaving = leaving.map(|pod| format!("{} to terminate", pod.name));
    leaving.or_else(|| Some(format!("{} to be created", missing_pods(cluster, pods).first()?)))
}

fn rolling(facts: &Facts<'_>) -> String {
    let step = match &facts.plan.step {
        Step::Idle | Step::Finish { .. } => return "rolling restart with a new pod template".to_owned(),
        Step::Evict(pods) => {
            let names: Vec<_> = pods.iter().map(|pod| pod.name.as_str()).collect();
            format!("restarting {}", names.join(", "))
        }
        Step::Wait { obstacle, .. } => format!("waiting for {obstacle}"),
        Step::Incompatible { pod } => format!("stopped because {pod} cannot link to the other brokers"),
    };
    format!("rolling restart with a new pod template: {step}")
}

fn stopping(Facts { cluster, observed, pods, .. }: &Facts<'_>, cause: StopCause) -> String {
    // The stop also waits for the holders that the status of a stopped cluster ignores.
    let membership = &Membership::from_leases(&cluster.name, &observed.leases);
    let purpose = match cause {
        StopCause::MoreGroups => format!("to increase partitionGroups to {}", cluster.group_count()),
        StopCause::NewerProtocol => "because the new image shares no peer protocol with them".to_owned(),
        StopCause::OutdatedPods => "before they start with the new pod template".to_owned(),
    };
    let unproven = unproven_holders(cluster, membership);
    let obstacle = match pods.first() {
        Some(pod) => format!("; waiting for {} to terminate", pod.name),
        None if unproven.is_empty() => String::new(),
        None => {
            let advice = members::declare_dead(cluster, membership, &unproven);
            format!("; these brokers have not released their Leases: {}; {advice}", unproven.join(", "))
        }
    };
    format!("stopping all brokers {purpose}{obstacle}")
}

fn membership_healthy(Facts { cluster, membership, now, .. }: &Facts<'_>) -> Finding {
    let finding =
        |status, reason, message: &str| Finding::new(condition::MEMBERSHIP_HEALTHY, status, reason, message);
    if cluster.replicas == 0 {
        return finding(ConditionStatus::True, "Stopped", STOPPED);
    }
    if !cluster.has_leases() {
        return finding(ConditionStatus::True, "SingleBroker", "the single broker owns all partition groups");
    }
    let serving = |pod: &String| matches!(membership.state_of(pod), Some("Serving" | "Draining"));
    let missing: Vec<_> = cluster.pods().into_iter().filter(|pod| !serving(pod)).collect();
    let mut faults = members::missing_links(membership, *now);
    if !missing.is_empty() {
        faults.insert(0, format!("not serving: {}", missing.join(", ")));
        return finding(ConditionStatus::False, "NotServing", &faults.join("; "));
    }
    if !faults.is_empty() {
        return finding(ConditionStatus::False, "NotLinked", &faults.join("; "));
    }
    let unowned = (0..cluster.group_count()).filter(|group| !membership.is_owned(*group)).count();
    if unowned > 0 {
        return finding(ConditionStatus::False, "UnownedGroups", "some partition groups have no owner");
    }
    let mut message = "all brokers are serving and all partition groups have an owner".to_owned();
    let groups = i32::from(cluster.group_count());
    if cluster.replicas > groups {
        message += &format!(
            "; {} brokers share {groups} partition groups, so some brokers own none",
            cluster.replicas
        );
        if cluster.store != Store::Database {
            message += "; increase kafka.partitionGroups to spread persistent sessions over all brokers";
        }
    }
    finding(ConditionStatus::True, "AllServing", &message)
}

/// Degraded is for problems that a change under way does not solve. `problems`: reasons and messages, the cause first.
fn degraded(
    cluster: &ValidatedCluster,
    progressing: &Finding,
    membership: &Finding,
    problems: &[(&'static str, String)],
    replicas: Replicas,
) -> Finding {
    let finding =
        |reason, message: &str| Finding::new(condition::DEGRADED, ConditionStatus::True, reason, message);
    if let Some((reason, _)) = problems.first() {
        let messages: Vec<_> = problems.iter().map(|(_, message)| message.as_str()).collect();
        return finding(reason, &messages.join("; "));
    }
    if !progressing.holds() && replicas.ready < cluster.replicas {
        return finding(
            "BrokersNotReady",
            &format!("{} of {} brokers are ready", replicas.ready, cluster.replicas),
        );
    }
    if !progressing.holds() && !membership.holds() {
        return finding(membership.reason, &membership.message);
    }
    Finding::new(condition::DEGRADED, ConditionStatus::False, "Healthy", "no known problems")
}

fn ready(
    cluster: &ValidatedCluster,
    progressing: &Finding,
    degraded: &Finding,
    membership: &Finding,
    replicas: Replicas,
) -> Finding {
    let obstacle = [(degraded, true), (progressing, true), (membership, false)]
        .into_iter()
        .find(|(finding, obstructs)| finding.holds() == *obstructs)
        .map(|(finding, _)| finding);
    match obstacle {
        Some(obstacle) => {
            Finding::new(condition::READY, ConditionStatus::False, obstacle.reason, &obstacle.message)
        }
        None if cluster.replicas == 0 => {
            Finding::new(condition::READY, ConditionStatus::True, "Stopped", STOPPED)
        }
        None => {
            let holds = replicas.ready == cluster.replicas;
            let message = format!("{} of {} brokers are ready", replicas.ready, cluster.replicas);
            let reason = if holds { "AllReady" } else { "BrokersNotReady" };
            Finding::new(condition::READY, ConditionStatus::of(holds), reason, &message)
        }
    }
}

/// Every CONNECT needs the owner of a partition group, so ready brokers alone serve no client.
fn available(Facts { cluster, membership, replicas, .. }: &Facts<'_>) -> Finding {
    let finding = |status, reason, message| Finding::new(condition::AVAILABLE, status, reason, message);
    if replicas.ready == 0 && cluster.replicas == 0 {
        finding(ConditionStatus::False, "Stopped", STOPPED)
    } else if replicas.ready == 0 {
        finding(ConditionStatus::False, "NoBrokerReady", "no broker is ready")
    } else if cluster.has_leases() && !(0..cluster.group_count()).any(|group| membership.is_owned(group)) {
        finding(
            ConditionStatus::False,
            "NoGroupOwned",
            "no partition group has an owner, so clients are rejected",
        )
    } else {
        finding(ConditionStatus::True, "BrokerReady", "clients can connect")
    }
}

fn paused(cluster: &ValidatedCluster) -> Finding {
    if cluster.paused {
        Finding::new(condition::PAUSED, ConditionStatus::True, "Paused", PAUSED)
    } else {
        Finding::new(condition::PAUSED, ConditionStatus::False, "NotPaused", "reconciliation is active")
    }
}
