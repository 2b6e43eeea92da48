//! Where the old messages of a stream are.

use crate::config::{ConfigError, conflict};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

const URL_BYTES_MAX: usize = 512;

/// The location of an archive: a directory, a bucket or a path in HDFS. Omitted settings are read from the
/// environment of the broker.
#[serde_with::skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
#[schemars(inline, !deny_unknown_fields, !default)]
pub struct StreamArchive {
    /// The URL of the archive: `file:///DIRECTORY`, `s3://BUCKET/PREFIX`, `gs://BUCKET/PREFIX`,
    /// `az://CONTAINER/PREFIX` or `hdfs://HOST:PORT/DIRECTORY`.
    pub url: String,
    /// The URL of the object store, if it is not the default endpoint of the cloud provider.
    pub endpoint: Option<String>,
    /// The region of an S3 bucket.
    pub region: Option<String>,
    /// The path of a file with lines such as `AWS_ACCESS_KEY_ID=…`, or with the JSON key of a Google service
    /// account. The broker reloads the file when it changes.
    pub credentials_file: Option<PathBuf>,
}

/// The kind of store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scheme {
    /// `file://`.
    File,
    /// `s3://`.
    S3,
    /// `gs://`.
    Google,
    /// `az://`.
    Azure,
    /// `hdfs://`.
    Hdfs,
}

/// The parts of an archive's URL.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Location<'a> {
    /// The kind of store.
    pub scheme: Scheme,
    /// Bucket, container or name node; empty for a folder.
    pub authority: &'a str,
    /// Without `/` at its ends.
    pub path: &'a str,
}

impl StreamArchive {
    /// `None` if the URL names no kind of store.
    #[must_use]
    pub fn location(&self) -> Option<Location<'_>> {
        let (scheme, rest) = self.url.split_once("://")?;
        let scheme = match scheme {
            "file" if rest.starts_with('/') => Scheme::File,
            "s3" => Scheme::S3,
            "gs" => Scheme::Google,
            "az" => Scheme::Azure,
            "hdfs" => Scheme::Hdfs,
            _ => return None,
        };
        let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
        Some(Location { scheme, authority, path: path.trim_matches('/') })
    }

    /// Checks the location of a backup. `prefix` replaces `archive.` in the message.
    ///
    /// # Errors
    ///
    /// The first invalid key.
    pub fn check_as(&self, prefix: &str) -> Result<(), ConfigError> {
        let Some((key, _, reason)) = self.rules().into_iter().find(|(_, holds, _)| !holds) else {
            return Ok(());
        };
        Err(conflict(key.replace("archive.", prefix), reason.split(';').next().unwrap_or(reason)))
    }

    pub(super) fn rules(&self) -> Vec<(&'static str, bool, &'static str)> {
        let Some(Location { scheme, authority, path }) = self.location() else {
            return vec![("archive.url", false, "must start with file:///, s3://, gs://, az:// or hdfs://")];
        };
        let (names_store, store) = match scheme {
            Scheme::File => (!path.is_empty(), "must include a directory, as in file:///var/archive"),
            Scheme::S3 | Scheme::Google | Scheme::Azure => (
                is_name(authority),
                "must include a bucket or container name; set the server address in archive.endpoint",
            ),
            Scheme::Hdfs => (is_address(authority), "must include a NameNode as HOST:PORT, or a nameservice"),
        };
        let is_bucket = !matches!(scheme, Scheme::File | Scheme::Hdfs);
        let only_buckets = "is supported only for s3://, gs:// and az://";
        vec![
            ("archive.url", self.url.len() <= URL_BYTES_MAX, "must be at most 512 bytes"),
            (
                "archive.url",
                !self.url.contains('?') && (scheme == Scheme::File || !self.url.contains('@')),
                "must not contain a username, password or query; put secrets in archive.credentialsFile",
            ),
            ("archive.url", names_store, store),
            (
                "archive.url",
                path.is_empty() || path.split('/').all(is_level),
                "the path must be unescaped and must not contain %, #, \\, // or the segments . and ..",
            ),
            ("archive.endpoint", is_bucket || self.endpoint.is_none(), only_buckets),
            (
                "archive.endpoint",
                self.endpoint.as_deref().is_none_or(is_endpoint),
                "must be an http:// or https:// URL without a username, password or query",
            ),
            ("archive.region", scheme == Scheme::S3 || self.region.is_none(), "is supported only for s3://"),
            (
                "archive.region",
                self.region.as_deref().is_none_or(is_name),
                "must be a region name such as eu-central-1",
            ),
            ("archive.credentialsFile", is_bucket || self.credentials_file.is_none(), only_buckets),
        ]
    }
}

fn is_name(name: &str) -> bool {
    name.len() <= 255
        && name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte))
}

fn is_level(level: &str) -> bool {
    !["", ".", ".."].contains(&level)
        && !level.contains(['%', '#', '\\'])
        && !level.contains(char::is_control)
}

/// `HOST` or `HOST:PORT`.
fn is_address(address: &str) -> bool {
    let with_port = address.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok());
    let host = with_port.map_or(address, |(host, _)| host);
    let in_brackets = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    is_name(host) || in_brackets.is_some_and(|host| host.parse::<std::net::Ipv6Addr>().is_ok())
}

fn is_endpoint(endpoint: &str) -> bool {
    let Some(("http" | "https", rest)) = endpoint.split_once("://") else { return false };
    let mut parts = rest.trim_end_matches('/').split('/');
    endpoint.len() <= URL_BYTES_MAX && parts.next().is_some_and(is_address) && parts.all(is_name)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn broken_key(yaml: &str) -> Option<&'static str> {
        let archive: StreamArchive = serde_saphyr::from_str(&format!("{{{yaml}}}")).unwrap();
        archive.rules().into_iter().find(|(_, holds, _)| !holds).map(|(key, ..)| key)
    }

    #[test]
    fn every_kind_of_store_is_accepted() {
        for yaml in [
            "url: 'file:///home/a@b/old messages/'",
            "url: 's3://bucket', region: eu-central-1, endpoint: 'http://[::1]:9000/', credentialsFile: keys",
            "url: 'gs://a_b.c/x/y', credentialsFile: /key.json",
            "url: 'az://container/x', endpoint: 'https://blobs.example/account'",
            "url: 'hdfs://namenode:8020/x'",
            "url: 'hdfs://service'",
        ] {
            assert_eq!(broken_key(yaml), None, "{yaml}");
        }
    }

    #[test]
    fn a_url_that_is_unclear_or_has_a_secret_is_refused() {
        let urls = "/var/x file://x file:/// file:///a/../b file:///a%20b s3:// s3://host:9000/b s3://b/a//b \
                    s3://key:secret@b s3://key:se/cret@b az://c/x?sig=secret hdfs:///x hdfs://h:99999/x";
        for url in urls.split(' ') {
            assert_eq!(broken_key(&format!("url: '{url}'")), Some("archive.url"), "{url}");
        }
    }

    #[test]
    fn a_key_that_is_wrong_or_would_do_nothing_is_refused() {
        for (yaml, key) in [
            ("url: 's3://b', endpoint: 'host:9000'", "archive.endpoint"),
            ("url: 's3://b', endpoint: 'https://key:secret@host'", "archive.endpoint"),
            ("url: 'az://b', endpoint: 'https://host/a?sig=secret'", "archive.endpoint"),
            ("url: 'file:///a', endpoint: 'https://host'", "archive.endpoint"),
            ("url: 's3://b', region: 'EU (Frankfurt)'", "archive.region"),
            ("url: 'gs://b', region: eu", "archive.region"),
            ("url: 'hdfs://h:1', credentialsFile: keys", "archive.credentialsFile"),
        ] {
            assert_eq!(broken_key(yaml), Some(key), "{yaml}");
        }
    }
}
