//! The file `store-kind` in the data directory. With it, a broker detects a start on another kind of store.

use std::path::Path;
use tidemill_contract::input_file;

const FILE_NAME: &str = "store-kind";
const KINDS: [&str; 5] = ["embedded", "kafka", "postgres", "valkey", "hbase"];

/// Warns at every start, because the data of the first store is still unused.
pub(super) fn check(directory: &Path, kind: &str) {
    let path = directory.join(FILE_NAME);
    match read(directory) {
        Some(previous) if previous != kind => tracing::warn!(
            previous,
            configured = kind,
            "the data directory was used with another store, whose sessions and messages are not available; \
             correct the config, or write {kind} to {}",
            path.display()
        ),
        Some(_) if path.exists() => {}
        Some(_) | None => {
            if let Err(error) = std::fs::write(&path, format!("{kind}\n")) {
                tracing::warn!(path = %path.display(), %error, "cannot save the kind of store");
            }
        }
    }
}

/// Release 0.2.0 wrote only `store-id` for a database, and `partitioning` for the embedded log.
fn read(directory: &Path) -> Option<&'static str> {
    let first_word = |name| {
        let bytes = input_file::read(&directory.join(name), input_file::SMALL).ok()?;
        let text = tidemill_contract::text::decode(&bytes).ok()?;
        KINDS.into_iter().find(|kind| text.split_whitespace().next() == Some(kind))
    };
    let embedded = || directory.join("partitioning").exists().then_some("embedded");
    first_word(FILE_NAME).or_else(|| first_word("store-id")).or_else(embedded)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_store_stays_recorded_until_the_file_is_edited() {
        for (file, text, expected) in [
            ("lock", "", "kafka"),
            ("partitioning", "", "embedded"),
            ("store-id", "postgres tidemill 00ff\n", "postgres"),
            (FILE_NAME, "\u{feff} valkey\r\n", "valkey"),
        ] {
            let directory = tempfile::tempdir().unwrap();
            std::fs::write(directory.path().join(file), text).unwrap();

            check(directory.path(), "kafka");
            check(directory.path(), "hbase");

            assert_eq!(read(directory.path()), Some(expected));
        }
    }
}
