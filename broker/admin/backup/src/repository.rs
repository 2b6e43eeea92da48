//! Finds, verifies and completes the backups in a location.

mod prune;

use crate::Progress;
use crate::chunks::Directory;
use crate::manifest::{File, MANIFEST, Manifest, Name, Section, Subject, segment_directory};
use anyhow::{Context, Result, bail, ensure};
use tidemill_contract::admin::backups::{Backup, BackupState};
use tidemill_contract::streams::StreamArchive;

const MANIFEST_BYTES_MAX: u64 = 16 << 20;

/// A location with one directory for each backup.
#[derive(Debug, Clone)]
pub struct Repository {
    location: StreamArchive,
    pub(crate) root: Directory,
}

/// A backup whose JSON files are read and checked.
pub struct StoredBackup {
    pub(crate) manifest: Manifest,
    pub(crate) sections: Vec<Section>,
    pub(crate) directory: Directory,
    pub(crate) segments: Directory,
}

impl Repository {
    #[must_use]
    pub fn new(location: StreamArchive) -> Self {
        Self::with_rate(location, None)
    }

    pub(crate) fn with_rate(location: StreamArchive, bytes_per_second: Option<u64>) -> Self {
        Self { root: Directory::root(&location, bytes_per_second), location }
    }

    #[must_use]
    pub fn url(&self) -> String {
        self.root.url("")
    }

    /// The newest `limit` backups whose IDs contain `source`, the newest first.
    pub async fn list(&self, limit: usize, source: &str) -> Result<Vec<Backup>> {
        let mut backups = Vec::new();
        for id in self.ids().await?.into_iter().filter(|id| id.contains(source)) {
            backups.extend(self.find(&id).await?);
            if backups.len() >= limit {
                break;
            }
        }
        Ok(backups)
    }

    /// A backup with an unreadable manifest has the state `failed`.
    pub async fn find(&self, id: &str) -> Result<Option<Backup>> {
        let Ok(Name(id)) = id.to_owned().try_into() else { return Ok(None) };
        let url = self.root.url(&id);
        Ok(read_manifest(&self.root.child(&id)).await?.map(|manifest| match manifest {
            Ok(manifest) => Backup { id, ..manifest.summary(url, BackupState::Complete) },
            Err(error) => Backup {
                id,
                url,
                state: BackupState::Failed,
                problems: vec![format!("{error:#}")],
                ..Backup::default()
            },
        }))
    }

    /// Opens the backup that the URL names, or the only one that it contains.
    pub async fn open(&self) -> Result<StoredBackup> {
        let url = self.url();
        if let Some(manifest) = read_manifest(&self.root).await? {
            let parent = url.rsplit_once('/').map_or_else(String::new, |(parent, _)| format!("{parent}/"));
            let parent = Self::new(StreamArchive { url: parent, ..self.location.clone() });
            return parent.load(self.root.clone(), manifest?).await;
        }
        match &self.list(5, "").await?[..] {
            [] => bail!("{url} has no complete backup, because no {MANIFEST} was found; check the URL"),
            [only] => {
                let directory = self.root.child(&only.id);
                let manifest = read_manifest(&directory).await?.context("the backup was deleted")??;
                self.load(directory, manifest).await
            }
            several => {
                let ids: Vec<_> = several.iter().map(|backup| backup.id.as_str()).collect();
                bail!("{url} has several backups; append an ID to the URL; the newest are {}", ids.join(", "))
            }
        }
    }

    /// Writes the manifest if all files exist, and deletes the files of failed attempts.
    pub(crate) async fn complete(&self, manifest: &Manifest) -> Result<Backup> {
        let backup = self.load(self.root.child(&manifest.id.0), manifest.clone()).await;
        let backup =
            backup.context("cannot read the backup back; all brokers must reach the same location")?;
        let mut present = backup.directory.list().await?.files;
        let shared = backup.segments.list().await?.files;
        for (directory, file) in backup.files() {
            let size = present.remove(&file.name.0).or_else(|| shared.get(&file.name.0).copied());
            ensure!(
                size == Some(file.bytes),
                "{} was deleted during the backup",
                directory.url(&file.name.0)
            );
        }
        for unused in present.keys() {
            // The location can forbid deletions.
            drop(self.root.files.delete(&backup.directory.path(unused)).await);
        }
        backup.directory.write(MANIFEST.to_owned(), manifest.encode()).await?;
        Ok(backup.summary())
    }

    /// The directories that can be backups, the newest first. An ID starts with its year.
    pub(crate) async fn ids(&self) -> Result<Vec<String>> {
        let names = self.root.list().await?.directories.into_iter().rev();
        Ok(names.filter(|name| name.starts_with(|first: char| first.is_ascii_digit())).collect())
    }

    async fn load(&self, directory: Directory, manifest: Manifest) -> Result<StoredBackup> {
        let mut sections: Vec<Section> = Vec::new();
        for part in &manifest.parts {
            let parsed = serde_json::from_slice::<Vec<_>>(&directory.read(&part.file).await?);
            sections
                .extend(parsed.with_context(|| format!("cannot use {}", directory.url(&part.file.name.0)))?);
        }
        for subject in
            (0..manifest.partitions).map(|partition| Subject::Queues { partition }).chain([Subject::Retained])
        {
            let count = sections.iter().filter(|section| section.subject == subject).count();
            ensure!(count == 1, "the backup has {count} sections for {subject:?} instead of one");
        }
        let segments = if manifest.is_final {
            directory.clone()
        } else {
            self.root.child(&segment_directory(&manifest.source))
        };
        Ok(StoredBackup { manifest, sections, directory, segments })
    }
}

/// The outer error is that of the location, and the inner error is that of the content.
pub(crate) async fn read_manifest(directory: &Directory) -> Result<Option<Result<Manifest>>> {
    let Some(bytes) = directory.list().await?.files.remove(MANIFEST) else { return Ok(None) };
    let manifest = match bytes {
        1..=MANIFEST_BYTES_MAX => {
            Manifest::decode(&directory.files.get(&directory.path(MANIFEST), bytes).await?)
        }
        _ => Err(anyhow::anyhow!("it is empty or larger than 16 MiB")),
    };
    Ok(Some(manifest.with_context(|| format!("cannot use {}", directory.url(MANIFEST)))))
}

impl StoredBackup {
    #[must_use]
    pub fn summary(&self) -> Backup {
        self.manifest.summary(self.directory.url(""), BackupState::Complete)
    }

    /// Checks the size and the checksum of every file.
    pub async fn verify(&self, progress: &Progress) -> Result<()> {
        progress.begin("Verifying", Some(self.summary().counts.bytes));
        for (directory, file) in self.files() {
            progress.add(directory.read(file).await?.len()).await;
        }
        Ok(())
    }

    fn files(&self) -> Vec<(&Directory, &File)> {
        let chunks = self.sections.iter().flat_map(|section| section.state.iter().chain(&section.messages));
        let own = self.manifest.parts.iter().map(|part| &part.file).chain(chunks);
        let segments = self.sections.iter().flat_map(|section| &section.segments);
        own.map(|file| (&self.directory, file)).chain(segments.map(|file| (&self.segments, file))).collect()
    }
}
