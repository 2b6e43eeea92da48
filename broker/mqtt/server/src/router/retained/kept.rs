//! Values that bridges store in the log of the retained messages. Every broker has a copy, and no client can read it.
//!
//! They use the topic prefix of bans, because release 0.2.0 neither delivers nor deletes those topics.

use super::Router;
use super::internal::Table;
use bytes::Bytes;
use futures::future::{BoxFuture, TryFutureExt};
use parking_lot::RwLock;
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use tidemill_store::AppendError;

/// An estimate of the fixed memory of a value.
const OVERHEAD_BYTES: usize = 192;

/// The values by key. The directory of a key is its text up to and including the last slash.
#[derive(Default)]
pub struct KeptValues(RwLock<BTreeMap<String, Directory>>);

#[derive(Default)]
struct Directory {
    values: BTreeMap<String, Bytes>,
    bytes: usize,
}

fn split(key: &str) -> (&str, &str) {
    key.split_at(key.rfind('/').map_or(0, |slash| slash + 1))
}

impl KeptValues {
    /// The size with which `value` counts in [`Self::bytes`].
    #[must_use]
    pub fn size_of(value: &[u8]) -> usize {
        OVERHEAD_BYTES + value.len()
    }

    #[must_use]
    pub fn get(&self, key: &str) -> Option<Bytes> {
        let (directory, name) = split(key);
        self.0.read().get(directory)?.values.get(name).cloned()
    }

    #[must_use]
    pub fn count(&self, directory: &str) -> usize {
        self.0.read().get(directory).map_or(0, |found| found.values.len())
    }

    /// The size of the directories that start with `prefix`.
    #[must_use]
    pub fn bytes(&self, prefix: &str) -> usize {
        below(&self.0.read(), prefix).map(|(_, directory)| directory.bytes).sum()
    }

    /// The keys and values of the directories that start with `prefix`, in order.
    #[must_use]
    pub fn list(&self, prefix: &str) -> Vec<(String, Bytes)> {
        let mut found = Vec::new();
        for (path, directory) in below(&self.0.read(), prefix) {
            found.extend(
                directory.values.iter().map(|(name, value)| (format!("{path}{name}"), value.clone())),
            );
        }
        found
    }

    /// An empty value deletes the key.
    pub(super) fn apply(&self, key: &str, value: &[u8]) {
        let ((path, name), mut all) = (split(key), self.0.write());
        let directory = all.entry(path.to_owned()).or_default();
        directory.bytes -= directory.values.remove(name).map_or(0, |previous| Self::size_of(&previous));
        if !value.is_empty() {
            directory.bytes += Self::size_of(value);
            directory.values.insert(name.to_owned(), Bytes::copy_from_slice(value));
        } else if directory.values.is_empty() {
            all.remove(path);
        }
    }

    pub(super) fn clear(&self) {
        self.0.write().clear();
    }
}

fn below<'a>(
    all: &'a BTreeMap<String, Directory>,
    prefix: &'a str,
) -> impl Iterator<Item = (&'a String, &'a Directory)> {
    all.range::<str, _>((Bound::Included(prefix), Bound::Unbounded))
        .take_while(move |(path, _)| path.starts_with(prefix))
}

impl Router {
    /// The local copy. [`Self::catch_up_retained`] updates it.
    #[must_use]
    pub fn kept(&self) -> &KeptValues {
        &self.kept
    }

    /// Starts to store each value, or to delete its key if it is empty. A key must be a valid topic name. The future
    /// succeeds when all changes are durable and in the local copy.
    pub fn store_kept(
        self: &Arc<Self>,
        changes: Vec<(String, Bytes)>,
    ) -> BoxFuture<'static, Result<(), AppendError>> {
        let rows = changes.into_iter().map(|(key, value)| (key, Some(value)));
        Box::pin(self.store_rows(Table::Kept, rows.collect()).map_ok(drop))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_follow_replacements_and_deletions() {
        let kept = KeptValues::default();
        for (key, value) in
            [("a/x/1", "1"), ("a/x/1", "22"), ("a/y/1", "333"), ("a/y/1", ""), ("ab/x/1", "4")]
        {
            kept.apply(key, value.as_bytes());
        }
        assert_eq!(kept.list("a/"), [("a/x/1".to_owned(), Bytes::from("22"))]);
        assert_eq!((kept.bytes("a/"), kept.count("a/y/")), (KeptValues::size_of(b"22"), 0));
    }
}
