//! Queues that keep the messages of topic filters.

use super::file::FileSource;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::KubeSchema;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

pub(super) const SPAN: &str = "^([0-9]+(ms|s|m|h|d))+$";

/// A stream, which stores all messages that match its topic filters.
#[skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, KubeSchema)]
#[x_kube(
    validation = Rule::new("self.partitions == oldSelf.partitions").message("partitions of a stream cannot change"),
    validation = Rule::new("self.key == oldSelf.key").message("key of a stream cannot change"),
    validation = Rule::new("has(self.archive) || !has(oldSelf.archive)")
        .message("archive cannot be removed from an existing stream because it may contain messages")
)]
#[serde(rename_all = "camelCase")]
pub struct Stream {
    /// Unique name of the stream: at most 63 characters from a-z, 0-9 and '-'. Required.
    #[schemars(length(min = 1, max = 63), regex(pattern = "^[a-z0-9]([-a-z0-9]*[a-z0-9])?$"))]
    pub name: String,
    /// Isolated tenant whose topics the filters match. Cannot change. Default: none.
    #[serde(default, deserialize_with = "super::tenant::null_as_blank")]
    #[schemars(length(min = 1, max = 63), regex(pattern = "^[a-z0-9]([-a-z0-9]*[a-z0-9])?$"))]
    pub tenant: Option<String>,
    /// Topic filters of the messages to store, 1 to 64. A client with permission to read `$stream/NAME` can read all
    /// these messages, except for the topics that an ACL rule denies. Required.
    #[schemars(length(min = 1, max = 64), inner(length(min = 1, max = 256)))]
    pub filters: Vec<String>,
    /// Ordering key. Messages with the same key are delivered in order. The key is `topic`, `clientId`, `none`, or
    /// one topic level such as `level:2`. Cannot change. Default: `topic`.
    #[serde(default = "default_key")]
    #[schemars(length(min = 4, max = 9), regex(pattern = "^(topic|clientId|none|level:[1-9][0-9]*)$"))]
    pub key: String,
    /// Number of partitions of the stream. Must not exceed the number of partitions of the cluster. Cannot change.
    /// Default: 1.
    #[serde(default = "default_partitions")]
    #[schemars(range(min = 1, max = 64))]
    pub partitions: u16,
    /// Maximum number of deliveries of a message to each consumer: 1 to 65535, or `untilAcked`. A message can
    /// override it with its own `deliveries`. Default: `untilAcked`.
    pub deliveries: Option<IntOrString>,
    /// Number of delivery attempts after which an `untilAcked` message becomes a dead letter. Default: 20.
    #[schemars(range(min = 1, max = 65535))]
    pub max_attempts: Option<u16>,
    /// Time that a consumer has to acknowledge a message before it can be redelivered, as a duration of at most
    /// `12h`. Default: `30s`.
    #[schemars(length(min = 2, max = 32), regex(pattern = SPAN))]
    pub visibility_timeout: Option<String>,
    /// Time after its last request at which a consumer expires, as a duration such as `36h`. Default: `7d`.
    #[schemars(length(min = 2, max = 32), regex(pattern = SPAN))]
    pub consumer_expiry: Option<String>,
    /// Age at which messages move from the message log to the archive, as a duration such as `36h`. Default: `1d`.
    #[schemars(length(min = 2, max = 32), regex(pattern = SPAN))]
    pub hot_for: Option<String>,
    /// Maximum size of the stream's message log in bytes. Above it, the oldest messages move to the archive
    /// regardless of their age. Default: 10 GiB.
    #[schemars(range(min = 1_048_576, max = 9_007_199_254_740_991_u64))]
    pub hot_bytes: Option<u64>,
    /// Interval at which old messages are archived even if they do not fill an archive segment, as a duration such as
    /// `30m`. Default: `6h`.
    #[schemars(length(min = 2, max = 32), regex(pattern = SPAN))]
    pub purge_every: Option<String>,
    /// Retention limits for the message log and the archive together. When either limit is exceeded, the oldest
    /// messages are deleted.
    pub retention: Option<StreamRetention>,
    /// Object store or directory to which old messages move. It cannot be removed once it is set. Default: none, so
    /// messages stay in the message log.
    pub archive: Option<StreamArchive>,
}

/// Retention limits of a stream.
#[skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, KubeSchema)]
pub struct StreamRetention {
    /// Maximum age of a message, as a duration such as `30d`. Default: `7d`, or no limit with an archive.
    #[schemars(length(min = 2, max = 32), regex(pattern = SPAN))]
    pub time: Option<String>,
    /// Maximum size of the stream in bytes. Default: the value of `hotBytes`, or no limit with an archive.
    #[schemars(range(min = 1_048_576, max = 9_007_199_254_740_991_u64))]
    pub bytes: Option<u64>,
}

/// The archive of a stream.
#[skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct StreamArchive {
    /// Location of the archive: `s3://BUCKET/PREFIX`, `gs://BUCKET/PREFIX`, `az://CONTAINER/PREFIX` or
    /// `hdfs://HOST:PORT/DIRECTORY`. With `embedded`, `file:///var/lib/tidemill/archive` selects the broker's volume.
    /// Required.
    #[schemars(length(min = 1, max = 512), regex(pattern = "^(s3|gs|az|hdfs|file)://"))]
    pub url: String,
    /// URL of a compatible object store, such as `https://s3.example:9000`. Default: the cloud provider's endpoint.
    #[schemars(length(min = 1, max = 512))]
    pub endpoint: Option<String>,
    /// Region of the S3 bucket. Default: `AWS_REGION` if it is set, otherwise `us-east-1`.
    #[schemars(length(min = 1, max = 255))]
    pub region: Option<String>,
    /// Credentials for the object store: lines such as `AWS_ACCESS_KEY_ID=…`, or the JSON key of a Google service
    /// account. Default: environment variables, or the identity of the pod or node.
    pub credentials_file: Option<FileSource>,
}

fn default_key() -> String {
    "topic".to_owned()
}

fn default_partitions() -> u16 {
    1
}
