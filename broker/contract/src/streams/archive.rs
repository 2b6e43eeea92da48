//! Where the old messages of a stream are.

use serde::{Deserialize, Serialize};
use std::path::PathBuf;

const SCHEMES: [&str; 5] = ["file:///", "s3://", "gs://", "az://", "hdfs://"];

/// A folder, a bucket or a place in HDFS. What is not given here comes from the environment, as for the store's own tools.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct StreamArchive {
    /// `file:///FOLDER`, `s3://BUCKET/PREFIX`, `gs://BUCKET/PREFIX`, `az://CONTAINER/PREFIX` or `hdfs://HOST:PORT/FOLDER`.
    pub url: String,
    /// The address of a store that is not the provider's own.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub endpoint: Option<String>,
    /// The region of an S3 bucket.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    /// Lines such as `AWS_ACCESS_KEY_ID=…`, or the JSON of a Google service account. Read again when it changes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub credentials_file: Option<PathBuf>,
}

impl StreamArchive {
    pub(super) fn rules(&self) -> Vec<(&'static str, bool, &'static str)> {
        let has_scheme = SCHEMES.iter().any(|scheme| self.url.starts_with(scheme));
        vec![("archive.url", has_scheme, "begins with file:///, s3://, gs://, az:// or hdfs://")]
    }
}
