//! Queues that keep the messages of topic filters.

use super::file::FileSource;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::KubeSchema;
use serde::{Deserialize, Serialize};

const SPAN: &str = "^([0-9]+(ms|s|m|h|d))+$";

/// A queue that keeps the messages of topic filters.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, KubeSchema)]
#[x_kube(
    validation = Rule::new("self.partitions == oldSelf.partitions").message("partitions of a stream cannot change"),
    validation = Rule::new("self.key == oldSelf.key").message("key of a stream cannot change"),
    validation = Rule::new("has(self.archive) || !has(oldSelf.archive)")
        .message("archive cannot be taken away, because it has messages")
)]
#[serde(rename_all = "camelCase")]
pub struct Stream {
    /// Unique name: at most 63 of a-z, 0-9 and '-'.
    #[schemars(length(min = 1, max = 63), regex(pattern = "^[a-z0-9]([-a-z0-9]*[a-z0-9])?$"))]
    pub name: String,
    /// Topic filters that it captures. Whoever may read `$stream/NAME` may read all of that.
    #[schemars(length(min = 1, max = 64), inner(length(min = 1, max = 256)))]
    pub filters: Vec<String>,
    /// Messages with the same key keep their order: `topic`, `clientId`, `none`, or a level of the topic such as
    /// `level:2`. Cannot change.
    #[serde(default = "default_key")]
    #[schemars(length(min = 4, max = 9), regex(pattern = "^(topic|clientId|none|level:[1-9][0-9]*)$"))]
    pub key: String,
    /// At most as many as the cluster has. Cannot change.
    #[serde(default = "default_partitions")]
    #[schemars(range(min = 1, max = 64))]
    pub partitions: u16,
    /// How often a consumer is offered a message that names no guarantee: 1 to 65535, or `untilAcked`. Default: `untilAcked`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deliveries: Option<IntOrString>,
    /// Deliveries after which a message of `untilAcked` is a dead letter. Default: 20.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 65535))]
    pub max_attempts: Option<u16>,
    /// How long a consumer has a message, at most `12h`. Default: `30s`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 2, max = 32), regex(pattern = SPAN))]
    pub visibility_timeout: Option<String>,
    /// A consumer is forgotten this long after its last call. Default: `7d`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 2, max = 32), regex(pattern = SPAN))]
    pub consumer_expiry: Option<String>,
    /// Older messages move to the archive. Default: `1d`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 2, max = 32), regex(pattern = SPAN))]
    pub hot_for: Option<String>,
    /// With more than this in the log, the oldest messages move to the archive whatever their age. Default: 10 GiB.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1_048_576, max = 9_007_199_254_740_991_u64))]
    pub hot_bytes: Option<u64>,
    /// How often old messages are archived that do not fill a segment. Default: `6h`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 2, max = 32), regex(pattern = SPAN))]
    pub purge_every: Option<String>,
    /// What is kept, in log and archive together.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retention: Option<StreamRetention>,
    /// Where old messages go. Without it they stay in the log. Cannot be taken away.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub archive: Option<StreamArchive>,
}

/// The oldest messages are deleted beyond either limit.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, KubeSchema)]
pub struct StreamRetention {
    /// Older messages are deleted. Default: `7d`; with an archive no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 2, max = 32), regex(pattern = SPAN))]
    pub time: Option<String>,
    /// Beyond this size the oldest messages are deleted. Default: `hotBytes`; with an archive no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1_048_576, max = 9_007_199_254_740_991_u64))]
    pub bytes: Option<u64>,
}

/// Where the old messages of a stream are.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct StreamArchive {
    /// `s3://BUCKET/PREFIX`, `gs://BUCKET/PREFIX`, `az://CONTAINER/PREFIX` or `hdfs://HOST:PORT/FOLDER`. With `embedded`
    /// also `file:///var/lib/tidemill/archive`, on the broker's volume.
    #[schemars(length(min = 1, max = 512), regex(pattern = "^(s3|gs|az|hdfs|file)://"))]
    pub url: String,
    /// The address of a store that is not the provider's own.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 512))]
    pub endpoint: Option<String>,
    /// The region of an S3 bucket.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 255))]
    pub region: Option<String>,
    /// A file with lines such as `AWS_ACCESS_KEY_ID=…`, or with the JSON of a Google service account.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub credentials_file: Option<FileSource>,
}

fn default_key() -> String {
    "topic".to_owned()
}

fn default_partitions() -> u16 {
    1
}
