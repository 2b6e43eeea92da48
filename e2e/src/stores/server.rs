//! Server processes that do not outlive the test process.

use crate::signal::send_signal;
use crate::wait::until;
use anyhow::{Context, Result, bail, ensure};
use parking_lot::Mutex;
use rustix::process::{Pid, Signal, kill_process};
use std::fs::OpenOptions;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// Lines of a server log that an error shows.
const LOG_LINES_MAX: usize = 30;
/// Waits until its input is closed, which also happens when the test process is killed. Then it kills the registered
/// servers and their children. The children of PostgreSQL leave the process group, and cannot exit while they are frozen.
const GUARD: &str = r#"trap '' HUP; cat > /dev/null
for pid in $(ls "$0/.pids"); do
  kill -9 $(grep -l "^PPid:[[:space:]]*$pid\$" /proc/[0-9]*/status | cut -d/ -f3) "$pid"
done
mv "$0" "$0.gone" && rm -rf "$0.gone"; kill -9 0"#;

/// A temporary directory for the servers of one database. When it is dropped or the test process exits, the servers are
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
        let log_file = self.path.join(format!("{name}.log"));
        let log = OpenOptions::new().create(true).append(true).open(&log_file)?;
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        command.process_group(i32::try_from(self.guard.id())?);
        let state = Mutex::new(State { command, child: None, log_from: 0 });
        let process = Process { name: name.to_owned(), log_file, pids: self.path.join(".pids"), state };
        process.relaunch()?;
        Ok(process)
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

/// A server process. It is killed when it is dropped.
pub struct Process {
    name: String,
    log_file: PathBuf,
    /// The directory in which the guard finds the process ID.
    pids: PathBuf,
    state: Mutex<State>,
}

struct State {
    command: Command,
    child: Option<Child>,
    /// The size of the log at the last start.
    log_from: usize,
}

impl Process {
    /// Starts the same command again. It does not wait for readiness.
    ///
    /// # Errors
    ///
    /// When the server is running, or cannot be started.
    pub fn relaunch(&self) -> Result<()> {
        ensure!(!self.is_running(), "{} is already running", self.name);
        let mut state = self.state.lock();
        state.log_from = usize::try_from(std::fs::metadata(&self.log_file)?.len())?;
        let child = state.command.spawn().with_context(|| format!("start {}", self.name))?;
        let id = state.child.insert(child).id();
        Ok(std::fs::write(self.pids.join(id.to_string()), "")?)
    }

    /// A frozen server counts as running.
    pub fn is_running(&self) -> bool {
        let mut state = self.state.lock();
        if let Some(exited) = state.child.take_if(|child| !matches!(child.try_wait(), Ok(None))) {
            // The directory may have been removed already.
            drop(std::fs::remove_file(self.pids.join(exited.id().to_string())));
        }
        state.child.is_some()
    }

    /// Sends a signal to the server, but not to its children.
    ///
    /// # Errors
    ///
    /// When the server is not running.
    pub fn signal(&self, signal: Signal) -> Result<()> {
        send_signal(self.id()?, signal)
    }

    /// Sends SIGSTOP to the server and its children.
    ///
    /// # Errors
    ///
    /// When the server is not running.
    pub fn freeze(&self) -> Result<()> {
        self.signal(Signal::STOP)?;
        self.signal_children(Signal::STOP)
    }

    /// Sends SIGCONT to the server and its children.
    ///
    /// # Errors
    ///
    /// When the server is not running.
    pub fn thaw(&self) -> Result<()> {
        self.signal_children(Signal::CONT)?;
        self.signal(Signal::CONT)
    }

    /// Sends SIGKILL to the server and its children, and waits until the server has exited.
    ///
    /// # Errors
    ///
    /// When the server is not running.
    pub fn kill(&self) -> Result<()> {
        self.freeze()?;
        self.signal_children(Signal::KILL)?;
        self.signal(Signal::KILL)?;
        self.state.lock().child.as_mut().map(Child::wait).transpose()?;
        ensure!(!self.is_running(), "{} is still running", self.name);
        Ok(())
    }

    /// The output since the last start.
    #[must_use]
    pub fn log(&self) -> String {
        let log = std::fs::read(&self.log_file).unwrap_or_default();
        String::from_utf8_lossy(log.get(self.state.lock().log_from..).unwrap_or_default()).into_owned()
    }

    /// Waits until the output since the last start contains `text`.
    ///
    /// # Errors
    ///
    /// When the server exits or `limit` passes, with the end of its log.
    pub async fn wait_for_log(&self, text: &str, limit: Duration) -> Result<()> {
        let found = until(text, limit, || async {
            let (is_running, is_found) = (self.is_running(), self.log().contains(text));
            Ok((is_found || !is_running).then_some(is_found))
        });
        if matches!(found.await, Ok(true)) {
            return Ok(());
        }
        let log = self.log();
        let lines: Vec<_> = log.lines().collect();
        let tail = lines[lines.len().saturating_sub(LOG_LINES_MAX)..].join("\n");
        bail!("{} exited or did not log {text:?} within {limit:?}:\n{tail}", self.name)
    }

    fn id(&self) -> Result<Pid> {
        let id = self.state.lock().child.as_ref().map(Pid::from_child);
        id.with_context(|| format!("{} is not running", self.name))
    }

    fn signal_children(&self, signal: Signal) -> Result<()> {
        let parent = format!("PPid:\t{}", self.id()?.as_raw_nonzero());
        for entry in std::fs::read_dir("/proc")?.flatten() {
            let id = entry.file_name().to_str().and_then(|name| name.parse().ok()).and_then(Pid::from_raw);
            let Some(id) = id else { continue };
            let status = std::fs::read_to_string(entry.path().join("status")).unwrap_or_default();
            if status.lines().any(|line| line == parent) {
                // The child may have exited in the meantime.
                let _ = kill_process(id, signal);
            }
        }
        Ok(())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if self.is_running()
            && let Err(error) = self.kill()
        {
            eprintln!("{error:#}");
        }
    }
}
