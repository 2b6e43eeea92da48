//! Server processes that do not outlive the test process.

use crate::process::Process;
use anyhow::{Context, Result};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

/// Waits until its input is closed, which also happens when the test process is killed. Then it kills the registered
/// servers and their children. The children of PostgreSQL leave the process group, and cannot exit while they are frozen.
const GUARD: &str = r#"trap '' HUP; cat > /dev/null
for pid in $(ls "$0/.pids"); do
  kill -9 $(grep -l "^PPid:[[:space:]]*$pid\$" /proc/[0-9]*/status | cut -d/ -f3) "$pid"
done
mv "$0" "$0.gone" && rm -rf "$0.gone"; kill -9 0"#;

/// A temporary directory for the servers of one database or Kafka cluster. When it is dropped or the test process exits, the servers are
/// killed and the directory is removed. It can therefore be kept in a `static`.
pub struct ServerDirectory {
    path: PathBuf,
    guard: Child,
}

impl ServerDirectory {
    /// Creates a directory that other users can read, because PostgreSQL does not run as root.
    ///
    /// # Errors
    ///
    /// When the directory cannot be created, or `sh` cannot be started.
    pub fn create(name: &str) -> Result<Self> {
        let path = tempfile::Builder::new().prefix(&format!("tidemill-{name}-")).tempdir()?.keep();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o755))?;
        std::fs::create_dir(path.join(".pids"))?;
        let mut guard = Command::new("sh");
        guard.args(["-c", GUARD]).arg(&path).stdin(Stdio::piped()).stderr(Stdio::null()).process_group(0);
        Ok(Self { guard: guard.spawn().context("start sh")?, path })
    }

    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Starts a server that stays in the foreground. Its output is appended to `<name>.log`.
    ///
    /// # Errors
    ///
    /// When the program cannot be started.
    pub fn spawn(&self, name: &str, mut command: Command) -> Result<Process> {
        command.process_group(i32::try_from(self.guard.id())?);
        Process::spawn(command, &self.path.join(format!("{name}.log")), Some(self.path.join(".pids")))
    }
}

impl Drop for ServerDirectory {
    fn drop(&mut self) {
        drop(self.guard.stdin.take());
        if let Err(error) = self.guard.wait() {
            eprintln!("cannot remove {}: {error}", self.path.display());
        }
    }
}
