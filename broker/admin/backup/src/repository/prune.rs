//! Applies the retention to the online backups of one installation.

use super::{Repository, read_manifest};
use crate::manifest::{MANIFEST, Manifest, segment_directory};
use anyhow::Result;

impl Repository {
    /// Keeps the newest `keep` complete backups of the store of `current`, and deletes the unused files of its installation.
    /// It does not delete `current`, which can look old after a clock step. No backup of the installation may be running.
    /// The newest backup from before the migration of the store also stays, because a rollback needs it.
    pub(crate) async fn prune(&self, current: &Manifest, keep: usize) -> Result<()> {
        let source = &current.source;
        let segments = self.root.child(&segment_directory(source));
        let (mut unused, mut kept) = (segments.list().await?.files, 0);
        let mut has_rollback = false;
        // A renamed backup stays, and so do its segments.
        let mut ids = Vec::from_iter(self.root.list().await?.directories.into_iter().rev());
        ids.retain(|id| !id.starts_with("segments-"));
        ids.sort_by_key(|id| *id != current.id.0);
        for id in ids {
            let directory = self.root.child(&id);
            let is_own = id.starts_with(|first: char| first.is_ascii_digit())
                && id.ends_with(&format!("Z-{}", source.0));
            let manifest = match read_manifest(&directory).await {
                // It can be a directory of another user, such as `lost+found`.
                Err(_) if !id.contains(&source.0) => continue,
                manifest => manifest?,
            };
            let of_store = manifest.iter().flatten().find(|one| is_own && one.store_id == current.store_id);
            let is_rollback = !has_rollback && of_store.is_some_and(|one| one.has_older_source);
            let counts = of_store.is_some() && !is_rollback;
            has_rollback |= is_rollback;
            match manifest {
                None if is_own => self.delete(&id).await?,
                Some(Ok(_)) if counts && kept >= keep => self.delete(&id).await?,
                Some(Ok(manifest)) if manifest.source == *source => {
                    kept += usize::from(counts);
                    if unused.is_empty() {
                        continue;
                    }
                    match self.load(directory, manifest).await {
                        Ok(backup) => backup.files().iter().for_each(|(_, file)| {
                            unused.remove(&file.name.0);
                        }),
                        Err(_) => unused.clear(),
                    }
                }
                // It can be from a newer release, and can need any segment.
                Some(Err(_)) if is_own => unused.clear(),
                Some(_) | None => {}
            }
        }
        for name in unused.keys() {
            self.root.files.delete(&segments.path(name)).await?;
        }
        Ok(())
    }

    /// Deletes the manifest first, so that an interruption leaves no backup with missing files.
    pub(crate) async fn delete(&self, id: &str) -> Result<()> {
        let directory = self.root.child(id);
        let mut names: Vec<_> = directory.list().await?.files.into_keys().collect();
        names.sort_by_key(|name| name != MANIFEST);
        for name in names {
            self.root.files.delete(&directory.path(&name)).await?;
        }
        // Most object stores have no directories.
        drop(self.root.files.delete(id).await);
        Ok(())
    }
}
