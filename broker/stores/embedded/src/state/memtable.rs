//! Flushes the memtable of a small state early.
//!
//! A memtable contains every version of a key, so QoS 2 traffic fills it regardless of the size of the state. fjall's own
//! limit of 64 MiB cannot be changed for an existing keyspace. That limit also suits a large state, because a compaction
//! can rewrite all of it after a few flushes.

use fjall::{AbstractTree, Keyspace};

const FLUSH_BYTES_MIN: u64 = 2 << 20;

/// Starts a flush if the memtable exceeds both [`FLUSH_BYTES_MIN`] and half of the keyspace's size on disk.
pub(super) fn flush_if_due(keyspace: &Keyspace) -> Result<(), fjall::Error> {
    let bytes = keyspace.tree.active_memtable().size();
    // fjall blocks commits while several flushes are pending. On a slow disk, the memtable grows instead.
    if bytes > FLUSH_BYTES_MIN
        && bytes > keyspace.disk_space() / 2
        && keyspace.tree.sealed_memtable_count() == 0
    {
        keyspace.rotate_memtable()?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use fjall::{Database, KeyspaceCreateOptions};

    #[test]
    fn the_flush_threshold_grows_with_the_state() {
        for (stored_mib, written_mib, is_flushed) in
            [(0, 1, false), (0, 3, true), (8, 3, false), (8, 5, true)]
        {
            let directory = tempfile::tempdir().unwrap();
            let database = Database::builder(directory.path()).open().unwrap();
            let keyspace = database.keyspace("state", KeyspaceCreateOptions::default).unwrap();
            let write =
                |mib: u8| (0..mib).for_each(|key| keyspace.insert([key], vec![key; 1 << 20]).unwrap());
            write(stored_mib);
            keyspace.rotate_memtable_and_wait().unwrap();
            write(written_mib);

            flush_if_due(&keyspace).unwrap();

            assert_eq!(
                keyspace.tree.active_memtable().size() == 0,
                is_flushed,
                "{stored_mib}, {written_mib}"
            );
        }
    }
}
