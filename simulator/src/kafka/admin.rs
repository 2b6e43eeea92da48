//! The requests that describe and change topics.

use super::log::Log;
use super::{Cluster, NODES, NodeId, Topic, code_of};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::api_versions_response::ApiVersion;
use kafka_protocol::messages::create_topics_response::CreatableTopicResult;
use kafka_protocol::messages::delete_records_response::{
    DeleteRecordsPartitionResult, DeleteRecordsTopicResult,
};
use kafka_protocol::messages::delete_topics_response::DeletableTopicResult;
use kafka_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult,
};
use kafka_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use kafka_protocol::messages::{
    ApiKey, ApiVersionsResponse, BrokerId, CreateTopicsRequest, CreateTopicsResponse, DeleteRecordsRequest,
    DeleteRecordsResponse, DeleteTopicsRequest, DeleteTopicsResponse, DescribeConfigsRequest,
    DescribeConfigsResponse, MetadataRequest, MetadataResponse,
};
use kafka_protocol::protocol::StrBytes;
use std::collections::BTreeMap;

/// The highest version of each request.
const VERSIONS: [(ApiKey, i16); 14] = [
    (ApiKey::ApiVersions, 3),
    (ApiKey::Metadata, 12),
    (ApiKey::CreateTopics, 4),
    (ApiKey::DeleteTopics, 1),
    (ApiKey::DescribeConfigs, 1),
    (ApiKey::DeleteRecords, 1),
    (ApiKey::Produce, 8),
    (ApiKey::Fetch, 11),
    (ApiKey::ListOffsets, 5),
    (ApiKey::OffsetForLeaderEpoch, 3),
    (ApiKey::FindCoordinator, 2),
    (ApiKey::InitProducerId, 4),
    (ApiKey::AddPartitionsToTxn, 0),
    (ApiKey::EndTxn, 1),
];
const DYNAMIC_TOPIC_CONFIG: i8 = 1;

pub(super) fn api_versions() -> ApiVersionsResponse {
    let versions =
        VERSIONS.map(|(api, max)| ApiVersion::default().with_api_key(api as i16).with_max_version(max));
    ApiVersionsResponse::default().with_api_keys(versions.into())
}

impl Cluster {
    pub(super) fn create_transaction_topic(&mut self) {
        let settings = [("min.insync.replicas", "2"), ("unclean.leader.election.enable", "false")];
        let settings = settings.map(|(key, value)| (key.into(), value.into()));
        self.create_topic("__transaction_state".into(), 1, settings.into()).expect("there are no topics yet");
    }

    fn create_topic(
        &mut self,
        name: StrBytes,
        partitions: usize,
        settings: BTreeMap<StrBytes, StrBytes>,
    ) -> Result<(), ResponseError> {
        if self.topics.contains_key(&name) {
            return Err(ResponseError::TopicAlreadyExists);
        }
        self.created_topics += 1;
        let number = self.created_topics;
        let partitions =
            (0..partitions).map(|partition| Log::new((number + partition) % NODES.len())).collect();
        self.topics.insert(name, Topic { number, settings, partitions });
        Ok(())
    }

    pub(super) fn create_topics(&mut self, request: CreateTopicsRequest) -> CreateTopicsResponse {
        let topics = request.topics.into_iter().map(|topic| {
            let settings =
                topic.configs.into_iter().filter_map(|setting| Some((setting.name, setting.value?)));
            let created =
                self.create_topic(topic.name.0.clone(), topic.num_partitions as usize, settings.collect());
            CreatableTopicResult::default().with_name(topic.name).with_error_code(code_of(&created))
        });
        CreateTopicsResponse::default().with_topics(topics.collect())
    }

    pub(super) fn delete_topics(&mut self, request: DeleteTopicsRequest) -> DeleteTopicsResponse {
        let topics = request.topic_names.into_iter().map(|name| {
            let deleted = self.topics.remove(&name.0).ok_or(ResponseError::UnknownTopicOrPartition);
            DeletableTopicResult::default().with_name(Some(name)).with_error_code(code_of(&deleted))
        });
        DeleteTopicsResponse::default().with_responses(topics.collect())
    }

    pub(super) fn metadata(&self, node: NodeId, request: MetadataRequest) -> MetadataResponse {
        let ids = || (0..NODES.len() as i32).map(BrokerId);
        let brokers = ids().zip(&self.addresses).map(|(id, address)| {
            MetadataResponseBroker::default()
                .with_node_id(id)
                .with_host(address.ip().to_string().into())
                .with_port(address.port().into())
        });
        let names: Vec<_> = match request.topics {
            Some(topics) => topics.into_iter().filter_map(|topic| Some(topic.name?.0)).collect(),
            None => self.topics.keys().cloned().collect(),
        };
        let topics = names.into_iter().map(|name| {
            let entry = MetadataResponseTopic::default().with_name(Some(name.clone().into()));
            let Some(topic) = self.topics.get(&name) else {
                return entry.with_error_code(ResponseError::UnknownTopicOrPartition.code());
            };
            let partitions =
                topic.partitions.iter().map(|log| log.view(node)).zip(0..).map(|(view, index)| {
                    MetadataResponsePartition::default()
                        .with_partition_index(index)
                        .with_leader_id(BrokerId(view.leader as i32))
                        .with_leader_epoch(view.epoch)
                        .with_replica_nodes(ids().collect())
                        .with_isr_nodes(ids().collect())
                });
            let id = format!("{0:016x}{0:016x}", topic.number).parse().expect("32 digits are a UUID");
            entry.with_topic_id(id).with_partitions(partitions.collect())
        });
        MetadataResponse::default()
            .with_cluster_id(Some("simulated".into()))
            .with_controller_id(BrokerId(0))
            .with_brokers(brokers.collect())
            .with_topics(topics.collect())
    }

    pub(super) fn describe_configs(&self, request: DescribeConfigsRequest) -> DescribeConfigsResponse {
        let results = request.resources.into_iter().map(|resource| {
            let topic =
                self.topics.get(&resource.resource_name).ok_or(ResponseError::UnknownTopicOrPartition);
            let settings = topic.iter().flat_map(|topic| &topic.settings).map(|(name, value)| {
                DescribeConfigsResourceResult::default()
                    .with_name(name.clone())
                    .with_value(Some(value.clone()))
                    .with_config_source(DYNAMIC_TOPIC_CONFIG)
            });
            DescribeConfigsResult::default()
                .with_error_code(code_of(&topic))
                .with_resource_type(resource.resource_type)
                .with_resource_name(resource.resource_name)
                .with_configs(settings.collect())
        });
        DescribeConfigsResponse::default().with_results(results.collect())
    }

    pub(super) fn delete_records(
        &mut self,
        node: NodeId,
        request: DeleteRecordsRequest,
    ) -> DeleteRecordsResponse {
        let topics = request.topics.into_iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|wanted| {
                let start = self.log(&topic.name, wanted.partition_index).and_then(|log| {
                    if wanted.offset > log.leader_view(node, -1)?.end {
                        return Err(ResponseError::OffsetOutOfRange);
                    }
                    log.start = log.start.max(wanted.offset);
                    Ok(log.start)
                });
                DeleteRecordsPartitionResult::default()
                    .with_partition_index(wanted.partition_index)
                    .with_error_code(code_of(&start))
                    .with_low_watermark(start.unwrap_or(-1))
            });
            DeleteRecordsTopicResult::default().with_partitions(partitions.collect()).with_name(topic.name)
        });
        DeleteRecordsResponse::default().with_topics(topics.collect())
    }
}
