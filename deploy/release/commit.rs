//! The build script of `tidemill-broker` and `tidemill-operator`. It sets `VERSION_AND_COMMIT` for `--version`.
//!
//! Every commit recompiles the crates that use this script. Do not add it to a crate that others depend on.

use std::env;
use std::path::Path;
use std::process::Command;

fn main() {
    println!("cargo::rerun-if-env-changed=TIDEMILL_COMMIT");
    let given = env::var("TIDEMILL_COMMIT").ok().filter(|commit| !commit.is_empty());
    let commit = given.or_else(checked_out_commit).unwrap_or_else(|| "unknown".to_owned());
    println!("cargo::rustc-env=VERSION_AND_COMMIT={} ({commit})", env!("CARGO_PKG_VERSION"));
}

fn checked_out_commit() -> Option<String> {
    // A source archive can be unpacked inside an unrelated repository.
    git(&["ls-files", "--error-unmatch", "Cargo.toml"])?;
    watch_head();
    git(&["rev-parse", "--short=7", "HEAD"])
}

/// Makes Cargo rerun this script when HEAD moves. Only existing paths are listed, because a missing path causes a rerun
/// in every build.
fn watch_head() {
    let git_path = |name: &str| git(&["rev-parse", "--git-path", name]);
    // `reftable` exists only in repositories with that storage format.
    for path in ["HEAD", "reftable"].into_iter().filter_map(git_path) {
        if Path::new(&path).exists() {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    // A packed branch has no file. Its next commit creates one below the closest existing directory.
    if let Some(branch) = git(&["symbolic-ref", "--quiet", "HEAD"]).and_then(|name| git_path(&name))
        && let Some(path) = Path::new(&branch).ancestors().find(|path| path.exists())
    {
        println!("cargo::rerun-if-changed={}", path.display());
    }
}

/// The output of git in the directory of the crate. `None` if git is missing or fails.
fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
