//! The conditions of a cluster, with messages for the user. Pure.

use super::Replicas;
use crate::controller::dereference::Observed;
use crate::controller::membership::Membership;
use crate::controller::plan::{Operation, Plan};
use crate::controller::topics::{self, KafkaObservation};
use crate::controller::validate::{Store, ValidatedCluster};
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use tidemill_contract::admin::trouble::Affected;
use tidemill_crds::{Kafka, MqttClusterStatus, TopicManagement, condition};

/// Kafka keeps a single copy and does not flush each record to the disk.
pub(crate) const NOT_POWER_LOSS_DURABLE: &str = "with replicationFactor 1, a power failure can lose acknowledged messages because Kafka does not sync each write to disk";
/// Brokers that are not ready this long after the beginning of a change count as a problem.
const START_TIMEOUT: SignedDuration = SignedDuration::from_mins(10);
const PAUSED: &str = "reconciliation is paused by spec.paused";
const MESSAGE_LENGTH_MAX: usize = 1_024;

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
    /// At most 1,024 bytes.
    pub message: String,
}

impl Finding {
    /// Cuts a message that is too long.
    #[must_use]
    pub fn new(type_: &'static str, status: ConditionStatus, reason: &'static str, message: &str) -> Self {
        let mut end = message.len().min(MESSAGE_LENGTH_MAX);
        while !message.is_char_boundary(end) {
            end -= 1;
        }
        Self { type_, status, reason, message: message[..end].to_owned() }
    }

    fn holds(&self) -> bool {
        self.status == ConditionStatus::True
    }
}

/// What the conditions are derived from.
pub(crate) struct Facts<'a> {
    pub(crate) cluster: &'a ValidatedCluster,
    pub(crate) plan: &'a Plan,
    pub(crate) observed: &'a Observed,
    pub(crate) membership: &'a Membership,
    pub(crate) replicas: Replicas,
    /// The brokers may still be starting after a change.
    pub(crate) starting: bool,
}

/// Whether brokers that are not ready may still be starting: the last pass saw a change under way, and it began less
/// than ten minutes ago.
pub(crate) fn is_starting(old: Option<&MqttClusterStatus>, now: Timestamp) -> bool {
    let progressing =
        old.and_then(|old| old.conditions.iter().find(|one| one.type_ == condition::PROGRESSING));
    match progressing {
        None => true,
        Some(progressing) => {
            let since = progressing.last_transition_time.0;
            progressing.status == ConditionStatus::True.as_str() && now.duration_since(since) < START_TIMEOUT
        }
    }
}

pub(crate) fn findings(facts: &Facts<'_>) -> Vec<Finding> {
    let cluster = facts.cluster;
    let mut findings = Vec::new();
    if let (Store::Kafka { kafka, .. }, Some(seen)) = (&cluster.store, &facts.observed.kafka) {
        findings.push(kafka_ready(seen, &silent_for(facts.membership)));
        findings.push(topics_ready(facts.plan, seen, kafka));
    }
    let membership = membership_healthy(cluster, facts.membership);
    let progressing = progressing(facts, &membership);
    let of_kafka = findings.iter().find(|finding| !finding.holds() && finding.reason != CREATING);
    let of_kafka = of_kafka.map(|finding| (finding.reason, finding.message.clone()));
    let problems: Vec<_> = [
        of_kafka,
        waiting_for_files(facts),
        users_not_served(facts.membership),
        memory_high(facts.membership),
        clocks_off(facts.membership),
    ]
    .into_iter()
    .flatten()
    .collect();
    let degraded = degraded(cluster, &progressing, &membership, &problems, facts.replicas);
    findings.push(ready(cluster, &progressing, &degraded, &membership, facts.replicas));
    findings.push(available(facts));
    findings.push(paused(cluster));
    findings.extend([progressing, membership, degraded, access_ready(facts)]);
    findings
}

/// The brokers that Kafka does not answer, with since when and why.
fn silent_for(membership: &Membership) -> Vec<String> {
    told(membership, |affected| affected == Affected::Storage)
}

/// What brokers say of themselves, each with its name.
fn told(membership: &Membership, is_meant: impl Fn(Affected) -> bool) -> Vec<String> {
    let of_all = membership
        .members
        .iter()
        .flat_map(|(name, member)| member.troubles.iter().map(move |trouble| (name, trouble)));
    let meant = of_all.filter(|(_, trouble)| is_meant(trouble.affected));
    meant.map(|(name, trouble)| format!("{name}: {trouble}")).collect()
}

/// Reason and message if brokers say that sessions or publishes of theirs wait.
fn users_not_served(membership: &Membership) -> Option<(&'static str, String)> {
    let told = told(membership, |affected| match affected {
        Affected::Topics
        | Affected::Membership
        | Affected::Appends
        | Affected::PartitionGroups
        | Affected::Partitions
        | Affected::Streams => true,
        Affected::Storage | Affected::Clock | Affected::Access | Affected::Memory => false,
    });
    (!told.is_empty()).then(|| ("UsersNotServed", told.join("; ")))
}

fn clocks_off(membership: &Membership) -> Option<(&'static str, String)> {
    let told = told(membership, |affected| affected == Affected::Clock);
    (!told.is_empty()).then(|| ("ClockOff", told.join("; ")))
}

fn memory_high(membership: &Membership) -> Option<(&'static str, String)> {
    let told = told(membership, |affected| affected == Affected::Memory);
    (!told.is_empty()).then(|| ("MemoryHigh", told.join("; ")))
}

/// Brokers that run keep the files that they have. Only one that has to start is held up by an unusable file.
fn waiting_for_files(Facts { cluster, plan, replicas, .. }: &Facts<'_>) -> Option<(&'static str, String)> {
    let must_start = plan.operation != Operation::Steady || replicas.ready < cluster.replicas;
    (must_start && !plan.unusable_files.is_empty()).then(|| ("FileUnusable", plan.unusable_files.join("; ")))
}

fn access_ready(facts: &Facts<'_>) -> Finding {
    let finding =
        |status, reason, message: &str| Finding::new(condition::ACCESS_READY, status, reason, message);
    let told = told(facts.membership, |affected| affected == Affected::Access);
    if !facts.plan.unusable_files.is_empty() {
        finding(ConditionStatus::False, "FileUnusable", &facts.plan.unusable_files.join("; "))
    } else if !told.is_empty() {
        finding(ConditionStatus::False, "ReportedByBrokers", &told.join("; "))
    } else {
        finding(ConditionStatus::True, "NoFault", "no known problems with certificates, users or ACLs")
    }
}

fn kafka_ready(seen: &KafkaObservation, silent_for: &[String]) -> Finding {
    match seen {
        KafkaObservation::Reached { .. } if !silent_for.is_empty() => Finding::new(
            condition::KAFKA_READY,
            ConditionStatus::False,
            "NotReachedByBrokers",
            &silent_for.join("; "),
        ),
        KafkaObservation::Reached { .. } => {
            Finding::new(condition::KAFKA_READY, ConditionStatus::True, "Reached", "Kafka is reachable")
        }
        KafkaObservation::Unreachable { reason } => {
            Finding::new(condition::KAFKA_READY, ConditionStatus::False, "Unreachable", reason)
        }
        KafkaObservation::NoCredentials { reason } => {
            Finding::new(condition::KAFKA_READY, ConditionStatus::False, "SecretUnusable", reason)
        }
    }
}

/// The reason while the operator creates missing topics. It is no problem: the next pass finds them.
const CREATING: &str = "Creating";

fn topics_ready(plan: &Plan, seen: &KafkaObservation, kafka: &Kafka) -> Finding {
    let finding =
        |status, reason, message: &str| Finding::new(condition::TOPICS_READY, status, reason, message);
    match seen {
        KafkaObservation::Reached { .. } => {}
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
    let finding =
        |reason, message: &str| Finding::new(condition::PROGRESSING, ConditionStatus::True, reason, message);
    match plan.operation {
        Operation::Create => finding("Creating", "creating the brokers"),
        Operation::Expand => finding("Expanding", &format!("scaling up to {} brokers", cluster.replicas)),
        Operation::Shrink => {
            let target = cluster.replicas;
            finding("Shrinking", &format!("scaling down to {target} replicas, one broker at a time"))
        }
        Operation::Roll if plan.holds_brokers => Finding::new(
            condition::PROGRESSING,
            ConditionStatus::False,
            "Held",
            "the rolling restart is on hold because restarted brokers would fail to start; see AccessReady, KafkaReady and TopicsReady",
        ),
        Operation::Roll => finding("Rolling", "rolling restart with a new pod template"),
        Operation::Steady
            if !replicas.current || !replicas.settled || replicas.present != cluster.replicas =>
        {
            finding("Settling", "waiting for the broker pods to match the spec")
        }
        Operation::Steady if facts.starting && (replicas.ready < cluster.replicas || !membership.holds()) => {
            finding("Starting", "the brokers are starting")
        }
        Operation::Steady => {
            Finding::new(condition::PROGRESSING, ConditionStatus::False, "Steady", "no change is in progress")
        }
    }
}

fn membership_healthy(cluster: &ValidatedCluster, membership: &Membership) -> Finding {
    let finding =
        |status, reason, message: &str| Finding::new(condition::MEMBERSHIP_HEALTHY, status, reason, message);
    if !cluster.has_leases() {
        return finding(ConditionStatus::True, "SingleBroker", "the single broker owns all partition groups");
    }
    let serving = |pod: &String| {
        membership.members.get(pod).and_then(|member| member.state.as_deref()) == Some("Serving")
    };
    let missing: Vec<_> = cluster.pods().into_iter().filter(|pod| !serving(pod)).collect();
    if !missing.is_empty() {
        return finding(
            ConditionStatus::False,
            "NotServing",
            &format!("not serving: {}", missing.join(", ")),
        );
    }
    let unowned = (0..cluster.group_count()).filter(|group| !membership.is_owned(*group)).count();
    if unowned > 0 {
        return finding(ConditionStatus::False, "UnownedGroups", "some partition groups have no owner");
    }
    finding(
        ConditionStatus::True,
        "AllServing",
        "all brokers are serving and all partition groups have an owner",
    )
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
    if replicas.ready == 0 {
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
