//! Decides which catalog of streams the brokers get, and what becomes of the topics. Pure.
//!
//! A change is recorded first, which fixes the names of new topics. It is released to the brokers when these exist. The topic
//! of a deleted stream goes when all brokers have the release. So no publish waits for a topic that is not there.

pub(crate) mod buffers;
mod removed;

use crate::controller::broker_config::CONFIG_DIRECTORY;
use crate::controller::broker_config::access::Source;
use crate::controller::broker_config::streams::ARCHIVES_VOLUME;
use crate::controller::dereference::Observed;
use crate::controller::membership::Membership;
use crate::controller::topics::{manages_topics, refusal, stream_topic};
use crate::controller::validate::{Refusal, ValidatedCluster};
use k8s_openapi::api::core::v1::ConfigMap;
use kube::ResourceExt;
use std::collections::BTreeMap;
use std::path::Path;
use tidemill_contract::names::LABEL_CLUSTER;
use tidemill_contract::streams::{Catalog, MadeStream};
use tidemill_contract::topics::{ObservedTopic, Topic, TopicReport, compare_topics};
use tidemill_crds::StreamStatus;

/// Key of the released catalog, in the brokers' ConfigMap and in the record. Either is restored from the other.
pub(crate) const STREAMS_FILE: &str = "streams.yaml";
/// Key of a catalog in the record that waits for its topics.
pub(crate) const NEXT_FILE: &str = "next.yaml";

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Catalogs {
    /// What brokers were given.
    pub(crate) released: Catalog,
    /// What the spec asks for.
    pub(crate) next: Catalog,
}

impl Catalogs {
    /// Whether both catalogs have the same generation of the stream.
    pub(crate) fn is_released(&self, name: &str) -> bool {
        self.released
            .get(name)
            .zip(self.next.get(name))
            .is_some_and(|(old, new)| old.generation == new.generation)
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StreamPlan {
    /// What the brokers get.
    pub released: Catalog,
    /// Without the buffers of bridges.
    pub statuses: Vec<StreamStatus>,
    /// The IDs of the streams and buffers that are kept without an entry in the spec.
    pub removed: Vec<String>,
    /// The problems with the topics of buffers.
    pub buffer_faults: Vec<String>,
    /// Topics of deleted streams that the operator deletes now.
    pub surplus: Vec<String>,
    /// Why brokers that start now would not serve a stream that running ones do.
    pub refusals: Vec<String>,
}

/// The catalogs of `cluster`, whose config then names the file. `None` for a cluster that never had a stream and whose pods
/// lack the volume for archives, because adding it would restart them.
pub(crate) fn take_up(
    cluster: &mut ValidatedCluster,
    observed: &Observed,
) -> Result<Option<Catalogs>, Refusal> {
    let catalogs = stored(cluster, observed)?;
    let mut wanted = buffers::wanted_buffers(cluster, observed, &catalogs);
    wanted.extend_from_slice(&cluster.streams.definitions);
    let kept = removed::kept(cluster, &catalogs, &wanted);
    wanted.extend(kept.into_iter().map(|made| made.definition.clone()));
    let Catalogs { released, next } = catalogs;
    let members = Membership::from_leases(&cluster.name, &observed.leases).members;
    // Brokers ignore a revision below theirs, which they have if both ConfigMaps were lost.
    let above_members = members.values().map(|member| member.streams_revision.saturating_add(1));
    let revision_min = above_members.fold(cluster.generation.unsigned_abs(), u64::max);
    let mut next = next.changed_to(&wanted, revision_min)?;
    removed::restore(cluster, &mut next, revision_min);
    for gone in &mut next.deleted {
        // Saves room in the ConfigMaps.
        gone.definition.filters.truncate(1);
    }
    next.check(cluster.config.partition_count())?;
    let is_prepared = observed.stateful_set.as_ref().is_none_or(|set| {
        let volumes = set.spec.as_ref().and_then(|spec| spec.template.spec.as_ref()?.volumes.as_ref());
        volumes.into_iter().flatten().any(|volume| volume.name == ARCHIVES_VOLUME)
    });
    // The credentials of bridges are in the volume that pods get together with the catalog.
    let needs_volume = cluster.bridges.rejection.is_none() && !cluster.bridges.credentials.is_empty();
    if next.revision == 0 && !is_prepared && !needs_volume {
        return Ok(None);
    }
    cluster.config.streams_file = Some(Path::new(CONFIG_DIRECTORY).join(STREAMS_FILE));
    Ok(Some(Catalogs { released, next }))
}

pub(crate) fn stored(cluster: &ValidatedCluster, observed: &Observed) -> Result<Catalogs, Refusal> {
    let (maps, name) = (&observed.access.config_maps, cluster.streams_record());
    let unusable =
        |reason: &str| Refusal::Value { key: "streams", reason: format!("ConfigMap {name} {reason}") };
    let read = |map: Option<&ConfigMap>, key: &str| match map.and_then(|map| map.data.as_ref()?.get(key)) {
        Some(text) => {
            serde_json::from_str(text).map_err(|error| unusable(&format!("has an unreadable {key}: {error}")))
        }
        None => Ok(Catalog::default()),
    };
    let newer = |one, other| std::cmp::max_by_key(one, other, |catalog: &Catalog| catalog.revision);
    let mounted = read(maps.get(&cluster.config_map()), STREAMS_FILE).unwrap_or_default();
    let record = maps.get(&name).filter(|map| map.labels().get(LABEL_CLUSTER) == Some(&cluster.name));
    let needs_record = mounted.revision > 0
        || !cluster.streams.definitions.is_empty()
        || !cluster.config.buffer_streams().is_empty();
    if needs_record && record.is_none() && maps.contains_key(&name) {
        return Err(unusable("belongs to something else, but this cluster needs the name for its streams"));
    }
    let released = newer(mounted, read(record, STREAMS_FILE)?);
    Ok(Catalogs { next: newer(read(record, NEXT_FILE)?, released.clone()), released })
}

/// What the decisions about topics rest on.
pub(crate) struct Situation<'a> {
    pub(crate) cluster: &'a ValidatedCluster,
    pub(crate) observed: &'a Observed,
    pub(crate) catalogs: &'a Catalogs,
    /// Those of [`Self::topic_names`] that exist, or why that is unknown.
    pub(crate) topics: Result<BTreeMap<String, ObservedTopic>, String>,
    /// Why Kafka has just refused [`Self::changes`].
    pub(crate) failure: Option<String>,
}

impl Situation<'_> {
    pub(crate) fn topic_names(&self) -> Vec<String> {
        let Catalog { streams, deleted, .. } = &self.catalogs.next;
        self.topics_of(streams.iter().chain(deleted)).into_iter().map(|topic| topic.name).collect()
    }

    /// The topics that the operator has to create or alter, if there are any.
    pub(crate) fn changes(&self) -> Option<TopicReport> {
        let topics = self.topics.as_ref().ok().filter(|_| manages_topics(self.cluster))?;
        let mut report = compare_topics(&self.topics_of(&self.catalogs.next.streams), topics);
        // An empty topic in place of a lost one would hide the loss, unless the whole cluster begins anew.
        if !self.observed.known_topics.is_empty() {
            let released = self.topics_of(&self.catalogs.released.streams);
            report.missing.retain(|topic| !released.contains(topic));
        }
        (!report.missing.is_empty() || !report.alterations.is_empty()).then_some(report)
    }

    pub(crate) fn plan(&self) -> StreamPlan {
        let Catalogs { released, next } = self.catalogs;
        let (old, new): (Vec<_>, Vec<_>) =
            next.streams.iter().partition(|made| self.catalogs.is_released(&made.definition.name));
        let obstacle = new.into_iter().find(|made| self.topic_fault(made).is_some());
        let released = if obstacle.is_none() { next } else { released };
        let behind = self.members_behind(released.revision);
        let fault = |made: &MadeStream| {
            let waits_for = obstacle.filter(|_| released.get(&made.definition.name) != Some(made));
            self.topic_fault(made)
                .or_else(|| Some(format!("waiting for the topic of stream {}", waits_for?.definition.name)))
        };
        let buffer_fault = |made: &MadeStream| {
            Some(format!("buffer of bridge {}: {}", made.definition.buffer_of()?, fault(made)?))
        };
        let status = |made: &MadeStream| {
            let name = made.definition.name.clone();
            let message = fault(made)
                .or_else(|| self.credentials_fault(&name))
                .or_else(|| (!behind.is_empty()).then(|| format!("waiting for {}", behind.join(", "))));
            let ready = (message.is_some() || self.cluster.has_leases()).then_some(message.is_none());
            StreamStatus {
                name,
                ready,
                topic: stream_topic(self.cluster, made).map(|topic| topic.name),
                message,
            }
        };
        let (mut surplus, mut refusals) = (Vec::new(), Vec::new());
        if let Ok(topics) = &self.topics {
            refusals = compare_topics(&self.topics_of(old), topics).refusals();
            if behind.is_empty() && manages_topics(self.cluster) {
                let deleted = self.topics_of(&released.deleted).into_iter().map(|topic| topic.name);
                surplus.extend(deleted.filter(|name| topics.contains_key(name)));
            }
        }
        StreamPlan {
            released: released.clone(),
            statuses: next
                .streams
                .iter()
                .filter(|made| made.definition.buffer_of().is_none())
                .map(status)
                .collect(),
            buffer_faults: next.streams.iter().filter_map(buffer_fault).collect(),
            removed: removed::ids(self.cluster, self.catalogs),
            surplus,
            refusals,
        }
    }

    fn topics_of<'s>(&self, streams: impl IntoIterator<Item = &'s MadeStream>) -> Vec<Topic> {
        streams.into_iter().filter_map(|made| stream_topic(self.cluster, made)).collect()
    }

    /// The members that do not have `revision`; all brokers if none is a member.
    fn members_behind(&self, revision: u64) -> Vec<String> {
        let mut members = Membership::from_leases(&self.cluster.name, &self.observed.leases).members;
        let pods = self.cluster.pods();
        // A broker that was killed and then scaled away still holds its lease.
        let may_run = |name: &String| {
            pods.contains(name) || self.observed.pods.iter().any(|pod| pod.name_any() == *name)
        };
        members.retain(|name, member| member.state.is_some() && may_run(name));
        if members.is_empty() && self.cluster.has_leases() {
            return pods;
        }
        members.retain(|_, member| member.streams_revision < revision);
        members.into_keys().collect()
    }

    fn topic_fault(&self, made: &MadeStream) -> Option<String> {
        let topic = stream_topic(self.cluster, made)?;
        let connection =
            format!("--bootstrap-server {}", self.cluster.config.kafka.as_ref()?.bootstrap_servers);
        let report = match &self.topics {
            Ok(topics) => compare_topics(&[topic], topics),
            Err(reason) => return Some(reason.clone()),
        };
        let fault = match report.missing.first() {
            Some(topic) if self.catalogs.is_released(&made.definition.name) => {
                format!(
                    "{} no longer exists; to continue without its records, follow docs/recovery.md#recover-a-stream \
                     after you run: {}",
                    topic.name,
                    topic.creation_command(&connection)
                )
            }
            Some(topic) => {
                format!(
                    "{} does not exist; to create it, run: {}",
                    topic.name,
                    topic.creation_command(&connection)
                )
            }
            None => refusal(&report, &connection)?,
        };
        Some(self.failure.iter().cloned().chain([fault]).collect::<Vec<_>>().join("; "))
    }

    fn credentials_fault(&self, stream: &str) -> Option<String> {
        let file = self.cluster.streams.credentials.get(stream)?;
        Some(format!(
            "archive.credentialsFile: {}",
            self.observed.access.file(&Source::of(file), &file.key).err()?
        ))
    }
}

#[cfg(test)]
mod tests;
