//! A bucket, or HDFS.

use super::{LISTED_MAX, SILENCE_MAX, StoreError, Stored, away, client, credentials, within};
use crate::{Listed, Listing};
use bytes::Bytes;
use futures::TryStreamExt;
use object_store::path::Path;
use object_store::{GetOptions, ObjectStore, ObjectStoreExt};
use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tidemill_contract::streams::StreamArchive;
use tokio::sync::Mutex;

#[derive(Debug)]
pub(crate) struct Remote {
    config: StreamArchive,
    root: String,
    /// Locked while a client is made, so that calls at the same time share it.
    client: Arc<Mutex<Option<Arc<Client>>>>,
}

struct Client {
    store: Box<dyn ObjectStore>,
    /// The text of the credentials file that it was made from.
    credentials: Option<String>,
    /// Its connections may be dead without knowing it, so the next call makes another client.
    has_failed: AtomicBool,
}

impl Remote {
    pub(super) fn new(config: StreamArchive, root: String) -> Self {
        Self { config, root, client: Arc::default() }
    }

    pub(super) async fn put(&self, path: &str, bytes: Bytes, limit: Duration) -> Result<(), StoreError> {
        let (client, path) = (self.connect().await?, self.locate(path)?);
        client.ask(limit, client.store.put(&path, bytes.into())).await.map(drop)
    }

    pub(super) async fn get(&self, file: &Stored, range: Range<u64>) -> Result<Bytes, StoreError> {
        let (client, path) = (self.connect().await?, self.locate(&file.path)?);
        let length = usize::try_from(range.end - range.start).map_err(away)?;
        let options = GetOptions { range: Some(range.into()), ..GetOptions::default() };
        let answer = match client.wait(SILENCE_MAX, client.store.get_opts(&path, options)).await? {
            Ok(answer) => answer,
            Err(object_store::Error::NotFound { .. }) => {
                // A missing bucket or a wrong prefix gives the same answer.
                self.check_root().await?;
                return Err(StoreError::Missing);
            }
            Err(error) => {
                // The range may lie behind the end of a file that was cut off.
                if let Ok(found) = client.ask(SILENCE_MAX / 2, client.store.head(&path)).await {
                    file.check_length(found.size)?;
                }
                return Err(client.fail(&error));
            }
        };
        file.check_length(answer.meta.size)?;
        let (mut parts, mut bytes) = (answer.into_stream(), Vec::with_capacity(length));
        while bytes.len() <= length
            && let Some(part) = client.ask(SILENCE_MAX, parts.try_next()).await?
        {
            bytes.extend_from_slice(&part);
        }
        if bytes.len() != length {
            return Err(away(format_args!(
                "the store returned {} bytes instead of the requested {length}",
                bytes.len()
            )));
        }
        Ok(bytes.into())
    }

    /// Fails if the folder of the stream has no file at all.
    pub(crate) async fn check_root(&self) -> Result<(), StoreError> {
        let (client, root) = (self.connect().await?, self.locate("")?);
        let first = client.ask(SILENCE_MAX, client.store.list(Some(&root)).try_next()).await?;
        first
            .map(drop)
            .ok_or_else(|| away(format_args!("the directory {root} is missing or empty; check archive.url")))
    }

    pub(super) async fn list(&self, path: &str) -> Result<Vec<Listed>, StoreError> {
        let (client, path) = (self.connect().await?, self.locate(path)?);
        let (mut objects, prefix) = (client.store.list(Some(&path)), format!("{path}/"));
        let mut listed = Vec::new();
        for _ in 0..LISTED_MAX {
            let Some(object) = client.ask(SILENCE_MAX, objects.try_next()).await? else { break };
            if let Some(file) =
                object.location.as_ref().strip_prefix(&prefix).filter(|file| !file.contains('/'))
            {
                let modified_ms = object.last_modified.timestamp_millis().try_into().unwrap_or(0);
                listed.push(Listed { file: file.to_owned(), modified_ms });
            }
        }
        Ok(listed)
    }

    pub(super) async fn children(&self, path: &str) -> Result<Listing, StoreError> {
        let (client, path) = (self.connect().await?, self.locate(path)?);
        let listed = client.ask(SILENCE_MAX * 4, client.store.list_with_delimiter(Some(&path))).await?;
        let name = |path: &Path| path.filename().map(str::to_owned);
        Ok(Listing {
            files: listed
                .objects
                .iter()
                .filter_map(|object| Some((name(&object.location)?, object.size)))
                .collect(),
            directories: listed.common_prefixes.iter().filter_map(name).collect(),
        })
    }

    pub(super) async fn delete(&self, path: &str) -> Result<(), StoreError> {
        let (client, path) = (self.connect().await?, self.locate(path)?);
        match client.wait(SILENCE_MAX, client.store.delete(&path)).await? {
            Err(object_store::Error::NotFound { .. }) => Err(StoreError::Missing),
            outcome => outcome.map_err(|error| client.fail(&error)),
        }
    }

    fn locate(&self, path: &str) -> Result<Path, StoreError> {
        Path::parse(format!("{}/{path}", self.root)).map_err(away)
    }

    /// Reads the credentials file each time, which costs little beside a request.
    async fn connect(&self) -> Result<Arc<Client>, StoreError> {
        let environment = std::env::vars_os()
            .filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()))
            .collect();
        self.connect_with(environment).await
    }

    async fn connect_with(&self, environment: Vec<(String, String)>) -> Result<Arc<Client>, StoreError> {
        let mut kept = within(SILENCE_MAX, Arc::clone(&self.client).lock_owned()).await?;
        let config = self.config.clone();
        let task = tokio::task::spawn_blocking(move || {
            let credentials = config.credentials_file.as_deref().map(credentials::read).transpose();
            let credentials = credentials.map_err(|error| error.in_file_of(&config))?;
            if let Some(client) = &*kept
                && client.credentials == credentials
                && !client.has_failed.load(Ordering::Relaxed)
            {
                client::check_role(&config, credentials.as_deref(), &environment)?;
                return Ok(Arc::clone(client));
            }
            let store = client::build(&config, credentials.as_deref(), &environment)?;
            Ok(Arc::clone(kept.insert(Arc::new(Client { store, credentials, has_failed: false.into() }))))
        });
        within(SILENCE_MAX, task).await?.map_err(away)?
    }
}

impl Client {
    async fn ask<T>(
        &self,
        limit: Duration,
        request: impl Future<Output = object_store::Result<T>>,
    ) -> Result<T, StoreError> {
        self.wait(limit, request).await?.map_err(|error| self.fail(&error))
    }

    async fn wait<T>(&self, limit: Duration, request: impl Future<Output = T>) -> Result<T, StoreError> {
        within(limit, request).await.inspect_err(|_| self.has_failed.store(true, Ordering::Relaxed))
    }

    fn fail(&self, error: &object_store::Error) -> StoreError {
        self.has_failed.store(true, Ordering::Relaxed);
        away(tidemill_contract::cloud::reason::of(error))
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Client").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Creating a client sends no request.
    #[tokio::test]
    async fn a_role_token_that_becomes_invalid_is_an_error() {
        let socket = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", socket.local_addr().unwrap());
        let file = tempfile::NamedTempFile::new().unwrap();
        let environment = vec![
            ("AWS_CONTAINER_CREDENTIALS_FULL_URI".to_owned(), url.clone()),
            ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE".to_owned(), file.path().display().to_string()),
        ];
        let config =
            StreamArchive { url: "s3://bucket".into(), endpoint: Some(url), ..StreamArchive::default() };
        let remote = Remote::new(config, String::new());

        for (token, is_valid) in [("first", true), ("second\n", false), ("third", true)] {
            std::fs::write(&file, token).unwrap();
            assert_eq!(remote.connect_with(environment.clone()).await.is_ok(), is_valid, "{token}");
        }
    }
}
