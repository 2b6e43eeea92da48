//! The fixtures as files: compressed tar archives in `data/released`, named after the commit that wrote them.

use std::path::{Path, PathBuf};
use std::process::Command;
use tempfile::TempDir;

/// The directory with the fixtures of one scenario.
pub(crate) fn directory(scenario: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../broker/tests/data/released").join(scenario)
}

/// Stores the content of `content` as the fixture of `commit`.
pub(crate) fn pack(content: &Path, scenario: &str, commit: &str) {
    std::fs::create_dir_all(directory(scenario)).unwrap();
    let archive = directory(scenario).join(commit).with_extension("tar.gz");
    let (archive, compress) = (archive.to_str().unwrap(), "gzip -9n");
    tar(content, &["--sort=name", "--owner=0", "--group=0", "-S", "-I", compress, "-cf", archive, "."]);
}

/// Unpacks every fixture of `scenario` into a temporary directory. There must be at least one.
pub(crate) fn unpack_all(scenario: &str) -> Vec<TempDir> {
    let files = std::fs::read_dir(directory(scenario)).unwrap().map(|entry| entry.unwrap().path());
    let unpack = |archive: PathBuf| {
        let commit = archive.file_name().unwrap();
        let content = tempfile::Builder::new().prefix(commit).tempdir().unwrap();
        tar(content.path(), &["-xzf", archive.to_str().unwrap()]);
        content
    };
    let all: Vec<_> =
        files.filter(|path| path.extension().is_some_and(|end| end == "gz")).map(unpack).collect();
    assert!(!all.is_empty(), "the scenario {scenario:?} has no fixture");
    all
}

/// Calls the program instead of a crate, because it preserves holes in files.
fn tar(directory: &Path, arguments: &[&str]) {
    let status = Command::new("tar").arg("-C").arg(directory).args(arguments).status().unwrap();
    assert!(status.success(), "tar {arguments:?}");
}
