//! The Kafka topics that a cluster needs, what was found of them, and what it had before. Pure. Their settings are
//! defined in `tidemill_contract::topics`.

use crate::controller::validate::{Store, ValidatedCluster};
use std::collections::BTreeMap;
use tidemill_contract::names::Topics;
use tidemill_contract::streams::MadeStream;
use tidemill_contract::topics::{
    self, Alteration, ObservedTopic, Topic, TopicId, TopicNumbers, TopicReport, commands, compare_topics,
};
use tidemill_crds::{MqttClusterStatus, TopicManagement, TopicStatus};

/// Set on an `MqttCluster` by an administrator. It lists the IDs of the lost topics, so it does not apply to a later loss.
pub(crate) const ANNOTATION_ACCEPT_LOSS: &str = "tidemill.dev/accept-loss";

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KafkaObservation {
    /// Kafka did not answer in time, or refused the request.
    Unreachable { reason: String },
    /// Secrets that the spec names are missing or of no use, so Kafka was not asked. No broker could start either.
    NoCredentials { reason: String },
    /// Another installation runs on the topics, so they must not be changed.
    InUse { reason: String },
    /// `topics` has those of the cluster's topics that exist.
    Reached { topics: BTreeMap<String, ObservedTopic> },
}

/// The topics of `cluster` in the order in which they are created. An embedded cluster has none.
#[must_use]
pub fn desired_topics(cluster: &ValidatedCluster) -> Vec<Topic> {
    numbers(cluster).map_or_else(Vec::new, |(names, numbers)| topics::desired_topics(names, numbers))
}

/// The topics in the last status. It omits those of a prefix that was corrected after a failed restore.
pub(crate) fn known_topics(
    cluster: &ValidatedCluster,
    status: Option<&MqttClusterStatus>,
) -> Vec<TopicStatus> {
    let desired = desired_topics(cluster);
    let known = status.into_iter().flat_map(|status| &status.topics);
    known.filter(|known| desired.iter().any(|topic| topic.name == known.name)).cloned().collect()
}

/// The topic of a stream, unless the cluster is embedded.
pub(crate) fn stream_topic(cluster: &ValidatedCluster, stream: &MadeStream) -> Option<Topic> {
    let (names, numbers) = numbers(cluster)?;
    Some(topics::stream_topic(
        names,
        &stream.id(),
        TopicNumbers { partitions: stream.definition.partitions, ..numbers },
    ))
}

pub(crate) fn manages_topics(cluster: &ValidatedCluster) -> bool {
    match &cluster.store {
        Store::Kafka { kafka, .. } => match kafka.topic_management {
            TopicManagement::Managed => true,
            TopicManagement::Observe => false,
        },
        Store::Database | Store::Embedded => false,
    }
}

fn numbers(cluster: &ValidatedCluster) -> Option<(&Topics, TopicNumbers)> {
    let Store::Kafka { kafka, topics: names } = &cluster.store else { return None };
    let numbers = TopicNumbers {
        partitions: kafka.partitions,
        replication_factor: kafka.replication_factor,
        min_in_sync_replicas: kafka.min_in_sync_replicas,
        maximum_packet_bytes: cluster.config.maximum_packet_bytes(),
    };
    Some((names, numbers))
}

/// Compares the topics of `cluster` with its spec, and with those that it had. One that it had is never missing but
/// lost: an empty topic in its place would hide that sessions and messages are gone.
#[must_use]
pub fn report_topics(
    cluster: &ValidatedCluster,
    observed: &BTreeMap<String, ObservedTopic>,
    known: &[TopicStatus],
) -> TopicReport {
    let mut report = compare_topics(&desired_topics(cluster), observed);
    report.missing.retain(|missing| known.iter().all(|topic| topic.name != missing.name));
    let lost: Vec<_> = known.iter().filter_map(|topic| loss(topic, observed.get(&topic.name))).collect();
    if !lost.is_empty() {
        let ValidatedCluster { name, namespace, .. } = cluster;
        let cluster = format!("mqttcluster {name} --namespace {namespace}");
        let ids: Option<Vec<_>> =
            lost_topics(observed, known).into_iter().map(|topic| topic.id.as_deref()).collect();
        let command = match ids.map(|ids| ids.join(",")) {
            Some(ids) => format!("kubectl annotate {cluster} --overwrite {ANNOTATION_ACCEPT_LOSS}={ids}"),
            None => format!(
                "kubectl patch {cluster} --subresource status --type merge --patch '{{\"status\":{{\"topics\":null}}}}'"
            ),
        };
        let lost = lost.join(", ");
        report
            .problems
            .push(format!("{lost}; restore the original topics, or accept the data loss with: {command}"));
    }
    report
}

/// The known topics that were deleted or recreated.
pub(crate) fn lost_topics<'a>(
    observed: &BTreeMap<String, ObservedTopic>,
    known: &'a [TopicStatus],
) -> Vec<&'a TopicStatus> {
    known.iter().filter(|topic| loss(topic, observed.get(&topic.name)).is_some()).collect()
}

/// Whether a value of [`ANNOTATION_ACCEPT_LOSS`] lists `topic`.
pub(crate) fn is_accepted(topic: &TopicStatus, annotation: &str) -> bool {
    annotation.split(',').any(|id| topic.id.as_deref() == Some(id.trim()))
}

fn loss(known: &TopicStatus, observed: Option<&ObservedTopic>) -> Option<String> {
    let name = &known.name;
    let Some(observed) = observed else { return Some(format!("{name} no longer exists")) };
    match (&known.id, &observed.id) {
        (Some(known), Some(TopicId(found))) if known != found => {
            Some(format!("{name} was recreated: its topic ID is {found} instead of {known}"))
        }
        (Some(_) | None, Some(_) | None) => None,
    }
}

/// The topics that `cluster` has from now on: those that it had, or all that it needs as soon as all exist.
#[must_use]
pub fn remember_topics(
    cluster: &ValidatedCluster,
    observed: &BTreeMap<String, ObservedTopic>,
    known: &[TopicStatus],
) -> Vec<TopicStatus> {
    let desired = desired_topics(cluster);
    if !desired.iter().all(|topic| observed.contains_key(&topic.name)) {
        return known.to_vec();
    }
    let remember = |Topic { name, .. }: Topic| {
        let before = known.iter().find(|topic| topic.name == name).and_then(|topic| topic.id.clone());
        let id = before.or_else(|| observed.get(&name)?.id.as_ref().map(ToString::to_string));
        TopicStatus { name, id }
    };
    desired.into_iter().map(remember).collect()
}

/// Why brokers that start now would refuse the topics, and what helps. `None` if they would not.
#[must_use]
pub fn refusal(report: &TopicReport, connection: &str) -> Option<String> {
    let mut message = report.refusals().join("; ");
    let commands = commands(&report.alterations, connection);
    if !commands.is_empty() {
        message = format!("{message}; to fix this, run: {}", commands.join("; "));
    }
    (!message.is_empty()).then_some(message)
}

/// What to append to a message about the topics if Kafka rejected optional settings.
pub(crate) fn rejections(rejected: &[Alteration]) -> String {
    let describe = |Alteration { topic, settings, reasons }: &Alteration| {
        let keys: Vec<_> = settings.keys().copied().collect();
        format!("; Kafka rejected {} for {topic}: {}", keys.join(", "), reasons.join(", "))
    };
    rejected.iter().map(describe).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::controller::fixtures::{all_topics, kafka_cluster};
    use crate::controller::validate::validate;

    const LOG: &str = "messaging.demo.log";

    fn cluster() -> ValidatedCluster {
        validate(&kafka_cluster()).unwrap()
    }

    #[test]
    fn topics_are_remembered_as_soon_as_all_of_them_exist() {
        let mut observed = all_topics(&cluster());
        let log = observed.remove(LOG).unwrap();
        assert_eq!(remember_topics(&cluster(), &observed, &[]), []);
        assert_eq!(report_topics(&cluster(), &observed, &[]).missing[0].name, LOG);

        observed.insert(LOG.to_owned(), log);
        let known = remember_topics(&cluster(), &observed, &[]);

        assert_eq!(known.len(), 5);
        assert_eq!(known[0], TopicStatus { name: LOG.to_owned(), id: Some(format!("id of {LOG}")) });
        assert_eq!(remember_topics(&cluster(), &observed, &known), known);
        assert_eq!(report_topics(&cluster(), &observed, &known), TopicReport::default());
    }

    #[test]
    fn a_topic_that_disappears_is_an_alarm_and_not_created() {
        let mut observed = all_topics(&cluster());
        let known = remember_topics(&cluster(), &observed, &[]);
        observed.remove(LOG);

        let report = report_topics(&cluster(), &observed, &known);

        assert!(report.missing.is_empty());
        assert!(report.problems[0].starts_with("messaging.demo.log no longer exists;"), "{report:?}");
        assert!(report.problems[0].contains("kubectl annotate mqttcluster demo --namespace messaging"));
        assert!(report.problems[0].ends_with(&format!("--overwrite {ANNOTATION_ACCEPT_LOSS}=id of {LOG}")));
        assert_eq!(remember_topics(&cluster(), &observed, &known), known);
    }

    #[test]
    fn the_annotation_must_list_the_id_of_a_lost_topic() {
        let topic = TopicStatus { name: LOG.to_owned(), id: Some("b".to_owned()) };

        assert!(["b", "b,a", "a, b"].iter().all(|value| is_accepted(&topic, value)));
        assert!(!["", "true", "ab", LOG].iter().any(|value| is_accepted(&topic, value)));
    }

    #[test]
    fn without_topic_ids_a_loss_is_accepted_in_the_status() {
        let known = [TopicStatus { name: LOG.to_owned(), id: None }];

        let report = report_topics(&cluster(), &BTreeMap::new(), &known);

        assert!(report.problems[0].contains("kubectl patch mqttcluster demo --namespace messaging"));
    }

    #[test]
    fn another_topic_of_the_same_name_is_an_alarm_for_as_long_as_it_is_there() {
        let mut observed = all_topics(&cluster());
        let known = remember_topics(&cluster(), &observed, &[]);
        observed.get_mut(LOG).unwrap().id = Some(TopicId("new".to_owned()));

        let report = report_topics(&cluster(), &observed, &known);

        assert!(
            report.problems[0].contains("its topic ID is new instead of id of messaging.demo.log"),
            "{report:?}"
        );
        assert_eq!(remember_topics(&cluster(), &observed, &known), known);
    }

    #[test]
    fn a_kafka_that_begins_to_give_ids_raises_no_alarm() {
        let mut observed = all_topics(&cluster());
        observed.values_mut().for_each(|topic| topic.id = None);
        let known = remember_topics(&cluster(), &observed, &[]);
        let later = all_topics(&cluster());

        assert_eq!(known[0].id, None);
        assert_eq!(report_topics(&cluster(), &later, &known), TopicReport::default());
        assert!(remember_topics(&cluster(), &later, &known)[0].id.is_some());
    }
}
