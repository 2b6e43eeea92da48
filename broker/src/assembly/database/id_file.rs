//! The file `store-id` in the data directory. With it, a restarted broker detects that its store was emptied.
//!
//! The file has one line: the kind of store, the prefix, schema or table, and the ID, separated by spaces.
//! The file `store-heartbeat` reveals a rollback. It has the ID, the generation and the heartbeat.

use std::fs::File;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

const FILE_NAME: &str = "store-id";
const HEARTBEAT_FILE_NAME: &str = "store-heartbeat";
const BYTES_MAX: u64 = 4_096;

#[derive(Clone)]
pub(super) struct IdFile {
    path: PathBuf,
    kind: &'static str,
    name: String,
}

impl IdFile {
    pub(super) fn new(directory: &Path, kind: &'static str, name: &str) -> Self {
        Self { path: directory.join(FILE_NAME), kind, name: name.to_owned() }
    }

    /// The saved ID, if it belongs to a store of the same kind and name.
    pub(super) fn read(&self) -> Option<String> {
        self.try_read().unwrap_or_else(|error| {
            if error.kind() != io::ErrorKind::NotFound {
                tracing::warn!(
                    path = %self.path.display(),
                    %error,
                    "cannot read the previous store ID; this start cannot detect an emptied store"
                );
            }
            None
        })
    }

    /// Blocks. The file only serves to report a loss, so a failure does not stop the broker.
    pub(super) fn write(&self, id: &str) {
        if let Err(error) = self.try_write(id) {
            tracing::warn!(
                path = %self.path.display(),
                %error,
                "cannot save the store ID; the next start cannot detect an emptied store"
            );
        }
    }

    pub(super) fn read_heartbeat(&self) -> Option<String> {
        let file = File::open(self.path.with_file_name(HEARTBEAT_FILE_NAME)).ok()?;
        io::read_to_string(file.take(BYTES_MAX)).ok()
    }

    /// Blocks. A truncated file has a lower number, so it cannot cause a false report.
    pub(super) fn write_heartbeat(&self, text: &str) -> io::Result<()> {
        std::fs::write(self.path.with_file_name(HEARTBEAT_FILE_NAME), format!("{text}\n"))
    }

    fn try_read(&self) -> io::Result<Option<String>> {
        let mut bytes = Vec::new();
        File::open(&self.path)?.take(BYTES_MAX).read_to_end(&mut bytes)?;
        let text =
            tidemill_contract::text::decode(&bytes).map_err(|error| io::Error::other(error.to_string()))?;
        match text.split_whitespace().collect::<Vec<_>>()[..] {
            [kind, name, id] if id.bytes().all(|byte| byte.is_ascii_hexdigit()) => {
                Ok((kind == self.kind && name == self.name).then(|| id.to_owned()))
            }
            _ => Err(io::Error::other("expected the kind, the name and the ID of a store")),
        }
    }

    fn try_write(&self, id: &str) -> io::Result<()> {
        let draft = self.path.with_extension("new");
        let mut file = File::create(&draft)?;
        writeln!(file, "{} {} {id}", self.kind, self.name)?;
        file.sync_all()?;
        std::fs::rename(&draft, &self.path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_id_applies_only_to_the_same_kind_and_name() {
        let directory = tempfile::tempdir().unwrap();
        let file = |kind, name| IdFile::new(directory.path(), kind, name);
        assert_eq!(file("valkey", "a").read(), None);

        file("valkey", "a").write("00ff");

        assert_eq!(std::fs::read_to_string(directory.path().join("store-id")).unwrap(), "valkey a 00ff\n");
        assert_eq!(file("valkey", "a").read().as_deref(), Some("00ff"));
        assert_eq!((file("valkey", "b").read(), file("hbase", "a").read()), (None, None));
    }

    #[test]
    fn an_edited_file_is_read_and_a_corrupt_file_is_ignored() {
        let directory = tempfile::tempdir().unwrap();
        let file = IdFile::new(directory.path(), "valkey", "a");
        for (text, id) in
            [("\u{feff}valkey\ta 00ff \r\n\r\n", Some("00ff")), ("valkey a 0\0\0", None), ("", None)]
        {
            std::fs::write(&file.path, text).unwrap();

            assert_eq!(file.read().as_deref(), id, "{text:?}");
        }
    }
}
