//! The fixtures as files: compressed tar archives in `data/released`, named after the commit that wrote them.

use std::path::{Path, PathBuf};
use std::process::Command;
use tempfile::TempDir;

/// The commits of all releases, oldest first.
const RELEASES: [&str; 4] = ["7b06457", "d4fde9e", "77a21fb", "cacbbd75"];
pub const NEWEST: &str = RELEASES[RELEASES.len() - 1];

/// The release `first` and all later releases.
pub fn releases_since(first: &str) -> impl Iterator<Item = &'static str> {
    RELEASES.into_iter().skip(RELEASES.iter().position(|commit| *commit == first).unwrap())
}

/// The commit and the broker that the environment selects, if that commit has no fixture of `scenario`.
pub fn wanted(scenario: &str) -> Option<(String, PathBuf)> {
    let commit = std::env::var("TIDEMILL_FIXTURE").ok()?;
    assert!(RELEASES.contains(&&*commit), "add {commit} to RELEASES in {}", file!());
    let binary = std::env::var_os("TIDEMILL_FIXTURE_BROKER").expect("TIDEMILL_FIXTURE_BROKER must be set");
    (!archive(scenario, &commit).exists()).then(|| (commit, binary.into()))
}

/// The directory with the fixtures of one scenario.
pub fn directory(scenario: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../broker/tests/data/released").join(scenario)
}

/// Stores the content of `content` as the fixture of `commit`.
pub fn pack(content: &Path, scenario: &str, commit: &str) {
    std::fs::create_dir_all(directory(scenario)).unwrap();
    let archive = archive(scenario, commit);
    let (archive, compress) = (archive.to_str().unwrap(), "gzip -9n");
    tar(content, &["--sort=name", "--owner=0", "--group=0", "-S", "-I", compress, "-cf", archive, "."]);
}

/// Unpacks the fixtures of the release `first` and of all later releases. The short form of the tests omits the releases
/// between `first` and the newest one.
pub fn unpack_since(scenario: &str, first: &str) -> Vec<TempDir> {
    let is_short = std::env::var_os("TIDEMILL_SHORT").is_some_and(|value| value == "1");
    let selected = releases_since(first).filter(|commit| !is_short || [first, NEWEST].contains(commit));
    selected.map(|commit| unpack(scenario, commit)).collect()
}

pub fn unpack(scenario: &str, commit: &str) -> TempDir {
    let archive = archive(scenario, commit);
    assert!(archive.exists(), "the fixture {} is missing", archive.display());
    let content = tempfile::Builder::new().prefix(&format!("{commit}-{scenario}-")).tempdir().unwrap();
    tar(content.path(), &["-xzf", archive.to_str().unwrap()]);
    content
}

fn archive(scenario: &str, commit: &str) -> PathBuf {
    directory(scenario).join(commit).with_extension("tar.gz")
}

/// Calls the program instead of a crate, because it preserves holes in files.
fn tar(directory: &Path, arguments: &[&str]) {
    let status = Command::new("tar").arg("-C").arg(directory).args(arguments).status().unwrap();
    assert!(status.success(), "tar {arguments:?}");
}
