//! The part of a pass that records the streams, copies their credentials, and creates and deletes their topics.

use super::{Context, events, publish};
use crate::controller::apply::{ApplyError, apply_object};
use crate::controller::build::config_map::build_streams_record;
use crate::controller::build::secrets::build_archives_secret;
use crate::controller::dereference::Observed;
use crate::controller::status::events::Notice;
use crate::controller::streams::{Catalogs, Situation, StreamPlan};
use crate::controller::topics::KafkaObservation;
use crate::controller::validate::{Store, ValidatedCluster};
use std::collections::BTreeMap;
use tidemill_contract::topics::ObservedTopic;
use tidemill_crds::MqttCluster;

/// Only looks if the cluster is paused. What Kafka refuses is reported, and does not fail the pass.
pub(super) async fn write_streams(
    resource: &MqttCluster,
    cluster: &ValidatedCluster,
    catalogs: &Catalogs,
    observed: &Observed,
    context: &Context,
) -> Result<StreamPlan, ApplyError> {
    let (client, namespace) = (&context.client, &cluster.namespace);
    // Bridges need this Secret even if the cluster has no streams.
    if !cluster.paused
        && let Some(secret) = build_archives_secret(cluster, catalogs, &observed.access)
    {
        apply_object(client, namespace, &secret).await?;
    }
    let mut situation = Situation { cluster, observed, catalogs, topics: Ok(BTreeMap::new()), failure: None };
    if catalogs.next.revision == 0 {
        return Ok(situation.plan());
    }
    situation.topics = look(&situation, context).await;
    if cluster.paused {
        return Ok(situation.plan());
    }
    apply_object(client, namespace, &build_streams_record(cluster, catalogs)).await?;
    if let (Some(access), Some(changes)) = (&observed.kafka_access, situation.changes()) {
        situation.failure = context.kafka.change(access, changes).await.err().map(|error| error.to_string());
        situation.topics = look(&situation, context).await;
    }
    let plan = situation.plan();
    if plan.released != catalogs.released {
        let record = Catalogs { released: plan.released.clone(), next: catalogs.next.clone() };
        apply_object(client, namespace, &build_streams_record(cluster, &record)).await?;
        let deleted: Vec<_> = (catalogs.released.streams.iter())
            .filter(|old| plan.released.deleted.iter().any(|gone| gone.id() == old.id()))
            .map(|old| old.definition.name.as_str())
            .collect();
        if !deleted.is_empty() {
            let note = format!(
                "deleting streams that were removed from the spec, with their messages: {}",
                deleted.join(", ")
            );
            events::publish(resource, context, Notice::warning("StreamDeleted", note)).await;
        }
    }
    if let Some(access) = observed.kafka_access.as_ref().filter(|_| !plan.surplus.is_empty())
        && let Err(error) = context.kafka.delete(access, plan.surplus.clone()).await
    {
        publish(resource, context, "TopicNotDeleted", &error.to_string()).await;
    }
    Ok(plan)
}

async fn look(
    situation: &Situation<'_>,
    context: &Context,
) -> Result<BTreeMap<String, ObservedTopic>, String> {
    let Store::Kafka { topics: names, .. } = &situation.cluster.store else { return Ok(BTreeMap::new()) };
    let Observed { kafka: Some(KafkaObservation::Reached { .. }), kafka_access: Some(access), .. } =
        situation.observed
    else {
        return Err("cannot check the Kafka topic; see the KafkaReady condition".to_owned());
    };
    match context.kafka.observe(access, names, situation.topic_names()).await {
        KafkaObservation::Reached { topics } => Ok(topics),
        KafkaObservation::Unreachable { reason }
        | KafkaObservation::NoCredentials { reason }
        | KafkaObservation::InUse { reason } => Err(reason),
    }
}
