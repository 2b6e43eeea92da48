//! What the topics of a cluster lack, and whether it can be mended.

use super::{FALLBACK_SEGMENT_BYTES_MAX, ObservedTopic, RETAINED_SEGMENT_BYTES, TRANSACTION_STATE, Topic};
use std::collections::BTreeMap;

/// The differences between the desired and the present topics.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct TopicReport {
    /// Topics that do not exist.
    pub missing: Vec<Topic>,
    /// Settings that brokers insist on.
    pub alterations: Vec<Alteration>,
    /// Settings below the [`Topic::minimums`]. Brokers accept the topics and report them.
    pub shortfalls: Vec<Alteration>,
    /// Settings with which the cluster does better. Brokers accept the topics as they are.
    pub improvements: Vec<Alteration>,
    /// Why brokers refuse the existing topics though no setting of a topic would help, one sentence each.
    pub problems: Vec<String>,
}

/// Settings of an existing topic that should change. All others stay.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Alteration {
    /// Full name.
    pub topic: String,
    /// The new values.
    pub settings: BTreeMap<&'static str, String>,
    /// What is wrong with the present values, one sentence each.
    pub reasons: Vec<String>,
}

/// The commands of Kafka that make these changes. Topics with the same changes share one. `connection` is what tells Kafka's
/// tools where it is and how it is reached.
#[must_use]
pub fn commands(alterations: &[Alteration], connection: &str) -> Vec<String> {
    let mut topics: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for Alteration { topic, settings, .. } in alterations {
        let settings: Vec<_> = settings.iter().map(|(key, value)| format!("{key}={value}")).collect();
        topics.entry(settings.join(",")).or_default().push(topic);
    }
    let command = |(settings, topics): (String, Vec<&str>)| {
        let alter = format!(
            "kafka-configs.sh {connection} --alter --entity-type topics \
             --add-config {settings} --entity-name"
        );
        match topics[..] {
            [topic] => format!("{alter} {topic}"),
            _ => format!("for topic in {}; do {alter} $topic; done", topics.join(" ")),
        }
    };
    topics.into_iter().map(command).collect()
}

impl TopicReport {
    /// Why brokers refuse the existing topics if nobody alters them, one sentence each.
    #[must_use]
    pub fn refusals(&self) -> Vec<String> {
        let reasons = self.alterations.iter().flat_map(|alteration| &alteration.reasons);
        self.problems.iter().chain(reasons).cloned().collect()
    }

    /// Describes the shortfalls, with the commands that correct them. `connection` is as for [`commands`].
    #[must_use]
    pub fn shortfall(&self, connection: &str) -> Option<String> {
        let reasons: Vec<_> =
            self.shortfalls.iter().flat_map(|shortfall| shortfall.reasons.clone()).collect();
        (!reasons.is_empty()).then(|| {
            format!(
                "{}, so a retained message can revert to an old value after a failure; to fix this, run: {}",
                reasons.join("; "),
                commands(&self.shortfalls, connection).join("; ")
            )
        })
    }
}

/// How a setting of an existing topic may differ from the desired value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Tolerance {
    Nothing,
    /// A higher number is stronger.
    Higher,
    /// A lower number is stronger.
    Lower,
    /// Whoever made the setting for this topic had a reason.
    OwnSetting,
    Everything,
}

fn tolerance(key: &str) -> Tolerance {
    match key {
        "max.message.bytes" | "min.insync.replicas" => Tolerance::Higher,
        "segment.ms" | "min.cleanable.dirty.ratio" | "min.compaction.lag.ms" | "max.compaction.lag.ms" => {
            Tolerance::Lower
        }
        "compression.type" | "delete.retention.ms" => Tolerance::OwnSetting,
        // It depends on another setting: see `compare_segments`.
        "segment.bytes" => Tolerance::Everything,
        _ => Tolerance::Nothing,
    }
}

/// Finds topics that are missing or differ from their desired state. What an administrator has made stronger than
/// desired is no difference.
#[must_use]
pub fn compare_topics(desired: &[Topic], observed: &BTreeMap<String, ObservedTopic>) -> TopicReport {
    let mut report = TopicReport::default();
    for topic in desired {
        match observed.get(&topic.name) {
            None => report.missing.push(topic.clone()),
            Some(existing) => compare_topic(topic, existing, &mut report),
        }
    }
    if let (Some(topic), Some(transactions)) = (desired.first(), observed.get(TRANSACTION_STATE)) {
        report.problems.extend(few_replicas(TRANSACTION_STATE, topic, transactions));
        // The topic belongs to everybody who uses this Kafka: an administrator has to alter it.
        let strength = topic.settings.get_key_value("min.insync.replicas");
        report.problems.extend(
            strength.and_then(|(key, wanted)| difference(TRANSACTION_STATE, key, wanted, transactions)),
        );
    }
    report
}

fn compare_topic(topic: &Topic, existing: &ObservedTopic, report: &mut TopicReport) {
    let name = &topic.name;
    // Partitions that somebody has added stay unused: nobody can take them away.
    if usize::try_from(topic.partitions).is_ok_and(|wanted| existing.partitions < wanted) {
        report.problems.push(format!(
            "{name} has {} partitions instead of {}, and the partition count cannot be changed",
            existing.partitions, topic.partitions
        ));
    }
    report.problems.extend(few_replicas(name, topic, existing));
    let mut needed = Alteration::between(name, &topic.settings, existing);
    let mut preferences = topic.preferences.clone();
    preferences.retain(|key, _| !topic.minimums.contains(key));
    let mut better = Alteration::between(name, &preferences, existing);
    // With more than there are replicas nothing could be written at all.
    if let Some(wanted) = needed.settings.get("min.insync.replicas")
        && existing.replication_factor > 0
        && wanted.parse().is_ok_and(|wanted: usize| wanted > existing.replication_factor)
    {
        needed.settings.remove("min.insync.replicas");
    }
    compare_segments(topic, existing, &mut needed, &mut better);
    report.shortfalls.extend(compare_minimums(topic, existing, &mut better));
    if needed.settings.is_empty() {
        report.problems.append(&mut needed.reasons);
    } else {
        report.alterations.push(needed);
    }
    if !better.settings.is_empty() {
        report.improvements.push(better);
    }
}

impl Alteration {
    fn between(topic: &str, wanted: &BTreeMap<&'static str, String>, existing: &ObservedTopic) -> Self {
        let mut alteration = Self { topic: topic.to_owned(), settings: BTreeMap::new(), reasons: Vec::new() };
        for (key, value) in wanted {
            if let Some(reason) = difference(topic, key, value, existing) {
                alteration.settings.insert(key, value.clone());
                alteration.reasons.push(reason);
            }
        }
        alteration
    }
}

/// Finds the settings that are below their minimum. Kafka rejects a maximum compaction lag below the minimum lag, so both
/// are kept consistent.
fn compare_minimums(topic: &Topic, existing: &ObservedTopic, better: &mut Alteration) -> Option<Alteration> {
    const LAG_MIN: &str = "min.compaction.lag.ms";
    const LAG_MAX: &str = "max.compaction.lag.ms";
    let found = |key: &str| existing.settings.get(key)?.parse::<u64>().ok();
    let wanted = |key: &str| topic.preferences.get(key)?.parse::<u64>().ok();
    let name = &topic.name;
    let mut low = Alteration { topic: name.clone(), settings: BTreeMap::new(), reasons: Vec::new() };
    for key in topic.minimums {
        if let (Some(found), Some(wanted)) = (found(key), wanted(key))
            && found < wanted
        {
            low.settings.insert(key, wanted.to_string());
            low.reasons.push(format!("{name} has {key}={found}, less than {wanted}"));
        }
    }
    if low.settings.contains_key(LAG_MIN) && found(LAG_MAX).is_some_and(|max| Some(max) < wanted(LAG_MIN)) {
        low.settings.extend(wanted(LAG_MAX).map(|max| (LAG_MAX, max.to_string())));
    }
    if topic.minimums.contains(&LAG_MIN) && found(LAG_MIN) > wanted(LAG_MAX) {
        better.settings.remove(LAG_MAX);
    }
    (!low.settings.is_empty()).then_some(low)
}

fn few_replicas(name: &str, topic: &Topic, existing: &ObservedTopic) -> Option<String> {
    let (wanted, found) = (topic.replication_factor, existing.replication_factor);
    let is_less = i32::try_from(found).is_ok_and(|found| (1..wanted).contains(&found));
    is_less.then(|| format!("{name} has {found} replicas, fewer than {wanted}"))
}

/// Segments should be small, but a record that is larger than a segment cannot be stored. The topic may take larger records
/// than desired: what it allows stays possible.
fn compare_segments(
    topic: &Topic,
    existing: &ObservedTopic,
    needed: &mut Alteration,
    better: &mut Alteration,
) {
    const KEY: &str = "segment.bytes";
    let number = |text: Option<&String>| text.and_then(|text| text.parse::<u64>().ok());
    let (Some(found), Some(preferred), Some(record)) = (
        number(existing.settings.get(KEY)),
        number(topic.preferences.get(KEY)),
        number(topic.settings.get("max.message.bytes")),
    ) else {
        return;
    };
    let allowed = number(existing.settings.get("max.message.bytes")).unwrap_or_default();
    let wanted = preferred.max(allowed);
    let name = &topic.name;
    let is_fallback = existing.own_settings.contains(KEY)
        && found <= FALLBACK_SEGMENT_BYTES_MAX
        && found != RETAINED_SEGMENT_BYTES;
    if found < record {
        needed.settings.insert(KEY, wanted.to_string());
        needed.reasons.push(format!(
            "{name} has {KEY}={found}, less than the {record} required for the largest record"
        ));
    } else if found > wanted && !is_fallback {
        better.settings.insert(KEY, wanted.to_string());
        better.reasons.push(format!("{name} has {KEY}={found}, more than {wanted}"));
    }
}

/// Why a setting of the existing topic is not good enough. A setting that Kafka does not know counts as right.
fn difference(topic: &str, key: &str, wanted: &str, existing: &ObservedTopic) -> Option<String> {
    let found = existing.settings.get(key)?;
    let numbers = || Some((found.parse::<f64>().ok()?, wanted.parse::<f64>().ok()?));
    let (is_different, relation) = match tolerance(key) {
        Tolerance::Nothing => (found != wanted, " instead of"),
        Tolerance::Higher => (numbers().is_some_and(|(found, wanted)| found < wanted), ", less than"),
        Tolerance::Lower => (numbers().is_some_and(|(found, wanted)| found > wanted), ", more than"),
        Tolerance::Everything => return None,
        Tolerance::OwnSetting => (found != wanted && !existing.own_settings.contains(key), " instead of"),
    };
    is_different.then(|| match key {
        "max.message.bytes" => {
            format!("{topic} has {key}={found}, less than the {wanted} required for the largest packet")
        }
        _ => format!("{topic} has {key}={found}{relation} {wanted}"),
    })
}

#[cfg(test)]
mod tests {
    use super::super::{TopicNumbers, desired_topics};
    use super::*;
    use crate::names::Topics;

    const NUMBERS: TopicNumbers = TopicNumbers {
        partitions: 32,
        replication_factor: 3,
        min_in_sync_replicas: 2,
        maximum_packet_bytes: 1 << 20,
    };
    const LOG: &str = "messaging.demo.log";
    const STATE: &str = "messaging.demo.state";

    fn desired() -> Vec<Topic> {
        desired_topics(&Topics::new("messaging.demo"), NUMBERS)
    }

    fn as_created(topic: &Topic) -> ObservedTopic {
        let settings = topic.settings.iter().chain(&topic.preferences);
        let settings: BTreeMap<_, _> =
            settings.map(|(key, value)| ((*key).to_owned(), value.clone())).collect();
        ObservedTopic {
            id: None,
            partitions: usize::try_from(topic.partitions).unwrap(),
            replication_factor: usize::try_from(topic.replication_factor).unwrap(),
            own_settings: settings.keys().cloned().collect(),
            settings,
        }
    }

    fn all_created() -> BTreeMap<String, ObservedTopic> {
        desired().iter().map(|topic| (topic.name.clone(), as_created(topic))).collect()
    }

    fn set(topic: &mut ObservedTopic, settings: &[(&str, &str)]) {
        for (key, value) in settings {
            topic.settings.insert((*key).to_owned(), (*value).to_owned());
            topic.own_settings.insert((*key).to_owned());
        }
    }

    /// A topic as commit 7b06457 made it, on a Kafka with these settings of its own.
    fn as_released(topic: &Topic, inherited: &[(&str, &str)]) -> ObservedTopic {
        let mut released = as_created(topic);
        for key in topic.preferences.keys().filter(|key| !(topic.name == LOG && **key == "segment.bytes")) {
            released.own_settings.remove(*key);
        }
        for (key, value) in inherited {
            if !released.own_settings.contains(*key) {
                released.settings.insert((*key).to_owned(), (*value).to_owned());
            }
        }
        released
    }

    #[test]
    fn an_empty_replica_list_is_unknown_and_does_not_hide_other_problems() {
        let mut observed = all_created();
        observed.values_mut().for_each(|topic| topic.replication_factor = 0);
        assert_eq!(compare_topics(&desired(), &observed), TopicReport::default());

        set(observed.get_mut(LOG).unwrap(), &[("retention.ms", "604800000")]);
        let refusals = compare_topics(&desired(), &observed).refusals();
        assert_eq!(refusals, [format!("{LOG} has retention.ms=604800000 instead of -1")]);
    }

    #[test]
    fn topics_as_the_operator_makes_them_have_no_problem() {
        assert_eq!(compare_topics(&desired(), &all_created()), TopicReport::default());
    }

    #[test]
    fn a_missing_topic_is_missing_and_no_problem() {
        let mut observed = all_created();
        observed.remove("messaging.demo.index");

        let report = compare_topics(&desired(), &observed);

        assert_eq!(report.missing.len(), 1);
        assert_eq!(report.missing[0].name, "messaging.demo.index");
        assert!(report.problems.is_empty());
    }

    #[test]
    fn every_weakness_is_told_in_plain_words() {
        let mut observed = all_created();
        let log = observed.get_mut(LOG).unwrap();
        log.partitions = 8;
        log.replication_factor = 1;
        set(
            log,
            &[
                ("cleanup.policy", "compact"),
                ("retention.ms", "604800000"),
                ("min.insync.replicas", "1"),
                ("unclean.leader.election.enable", "true"),
                ("max.message.bytes", "1048588"),
            ],
        );
        observed.insert(
            TRANSACTION_STATE.to_owned(),
            ObservedTopic { partitions: 50, replication_factor: 1, ..ObservedTopic::default() },
        );

        let report = compare_topics(&desired(), &observed);

        assert_eq!(
            report.problems,
            [
                "messaging.demo.log has 8 partitions instead of 32, and the partition count cannot be changed",
                "messaging.demo.log has 1 replicas, fewer than 3",
                "__transaction_state has 1 replicas, fewer than 3",
            ]
        );
        assert_eq!(
            report.alterations[0].reasons,
            [
                "messaging.demo.log has cleanup.policy=compact instead of delete",
                "messaging.demo.log has max.message.bytes=1048588, less than the 1114112 required for the largest packet",
                "messaging.demo.log has min.insync.replicas=1, less than 2",
                "messaging.demo.log has retention.ms=604800000 instead of -1",
                "messaging.demo.log has unclean.leader.election.enable=true instead of false",
            ]
        );
    }

    #[test]
    fn what_is_altered_is_what_differs_and_nothing_else() {
        let mut observed = all_created();
        set(observed.get_mut(LOG).unwrap(), &[("retention.ms", "1000"), ("max.message.bytes", "1000")]);

        let report = compare_topics(&desired(), &observed);

        let wanted = [("max.message.bytes", "1114112".to_owned()), ("retention.ms", "-1".to_owned())];
        assert_eq!(report.alterations[0].settings, BTreeMap::from(wanted));
        assert_eq!(
            commands(&report.alterations, "--bootstrap-server kafka:9092"),
            ["kafka-configs.sh --bootstrap-server kafka:9092 --alter --entity-type topics \
              --add-config max.message.bytes=1114112,retention.ms=-1 --entity-name messaging.demo.log"]
        );
        assert!(report.improvements.is_empty());
    }

    #[test]
    fn one_command_changes_all_topics_that_need_the_same() {
        let larger = TopicNumbers { maximum_packet_bytes: 1_280 << 10, ..NUMBERS };
        let report = compare_topics(&desired_topics(&Topics::new("messaging.demo"), larger), &all_created());

        assert_eq!(
            commands(&report.alterations, "--bootstrap-server kafka:9092"),
            ["for topic in messaging.demo.log messaging.demo.state messaging.demo.index \
              messaging.demo.retained messaging.demo.backlog; do kafka-configs.sh --bootstrap-server kafka:9092 \
              --alter --entity-type topics --add-config max.message.bytes=1376256 --entity-name $topic; done"]
        );
    }

    #[test]
    fn stronger_than_asked_is_fine() {
        let mut observed = all_created();
        let log = observed.get_mut(LOG).unwrap();
        log.replication_factor = 5;
        set(log, &[("min.insync.replicas", "3"), ("max.message.bytes", "99999999")]);
        let state = observed.get_mut(STATE).unwrap();
        set(state, &[("segment.bytes", "1200000"), ("segment.ms", "60000"), ("compression.type", "zstd")]);

        assert_eq!(compare_topics(&desired(), &observed), TopicReport::default());
    }

    #[test]
    fn topics_of_the_first_release_are_accepted_and_can_be_improved() {
        let kafka = [
            ("segment.bytes", "1073741824"),
            ("segment.ms", "604800000"),
            ("min.cleanable.dirty.ratio", "0.5"),
            ("min.compaction.lag.ms", "0"),
            ("max.compaction.lag.ms", "9223372036854775807"),
            ("compression.type", "zstd"),
        ];
        let observed: BTreeMap<_, _> =
            desired().iter().map(|topic| (topic.name.clone(), as_released(topic, &kafka))).collect();

        let report = compare_topics(&desired(), &observed);

        assert!(report.refusals().is_empty());
        let improved = |index: usize| report.improvements[index].settings.keys().copied().collect::<Vec<_>>();
        assert_eq!(improved(0), ["compression.type", "segment.ms"]);
        assert_eq!(
            improved(1),
            [
                "compression.type",
                "max.compaction.lag.ms",
                "min.cleanable.dirty.ratio",
                "segment.bytes",
                "segment.ms"
            ]
        );
    }

    #[test]
    fn a_state_topic_with_large_segments_and_permanent_tombstones_is_accepted_and_can_be_improved() {
        let mut observed = all_created();
        let state = observed.get_mut(STATE).unwrap();
        set(state, &[("segment.bytes", "33554432"), ("delete.retention.ms", "-1")]);
        state.own_settings.remove("delete.retention.ms");

        let report = compare_topics(&desired(), &observed);

        assert!(report.refusals().is_empty() && report.shortfalls.is_empty());
        let wanted =
            [("delete.retention.ms", "86400000".to_owned()), ("segment.bytes", "1572864".to_owned())];
        assert_eq!(report.improvements[0].settings, BTreeMap::from(wanted));
    }

    #[test]
    fn the_retained_topic_may_exceed_its_minimums_and_is_reported_below_them() {
        let report = |settings: &[(&str, &str)]| {
            let mut observed = all_created();
            set(observed.get_mut("messaging.demo.retained").unwrap(), settings);
            compare_topics(&desired(), &observed)
        };

        let low = report(&[("min.compaction.lag.ms", "0"), ("delete.retention.ms", "1000")]);
        let high = report(&[
            ("min.compaction.lag.ms", "86400000"),
            ("max.compaction.lag.ms", "172800000"),
            ("delete.retention.ms", "604800000"),
        ]);

        assert!(low.refusals().is_empty(), "brokers of an existing cluster still start");
        let message = low.shortfall("").unwrap();
        assert!(message.contains("delete.retention.ms=86400000,min.compaction.lag.ms=900000"), "{message}");
        assert_eq!(high, TopicReport::default());
    }

    #[test]
    fn more_replicas_in_sync_than_there_are_is_never_asked_for() {
        let mut observed = all_created();
        let log = observed.get_mut(LOG).unwrap();
        log.replication_factor = 1;
        set(log, &[("min.insync.replicas", "1")]);

        let report = compare_topics(&desired(), &observed);

        assert!(report.alterations.is_empty());
        assert_eq!(report.problems.len(), 2);
    }

    #[test]
    fn a_segment_that_is_smaller_than_a_record_has_to_grow() {
        let large = TopicNumbers { maximum_packet_bytes: 50_000_000, ..NUMBERS };
        let desired = desired_topics(&Topics::new("messaging.demo"), large);

        let report = compare_topics(&desired, &all_created());

        let state = report.alterations.iter().find(|alteration| alteration.topic == STATE).unwrap();
        let wanted = [("max.message.bytes", "50065536".to_owned()), ("segment.bytes", "50065536".to_owned())];
        assert_eq!(state.settings, BTreeMap::from(wanted));
    }
    #[test]
    fn segments_do_not_shrink_below_the_records_that_the_topic_still_allows() {
        let mut observed = all_created();
        set(
            observed.get_mut(STATE).unwrap(),
            &[("max.message.bytes", "50065536"), ("segment.bytes", "50065536")],
        );
        assert_eq!(compare_topics(&desired(), &observed), TopicReport::default());

        set(observed.get_mut(STATE).unwrap(), &[("segment.bytes", "1073741824")]);

        let better = &compare_topics(&desired(), &observed).improvements[0].settings;
        assert_eq!(*better, BTreeMap::from([("segment.bytes", "50065536".to_owned())]));
    }
}
