//! A child process of a test: a broker, the operator or a server.
//!
//! A method fails when it needs a running process and the process has exited, or when a wait exceeds its limit. The
//! error of a wait contains the end of the log.
#![allow(clippy::missing_errors_doc, reason = "the module comment lists the errors")]

use anyhow::{Context, Result, bail, ensure};
use parking_lot::Mutex;
use rustix::process::{Pid, Signal, kill_process};
use std::fs::OpenOptions;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};
use tempfile::{NamedTempFile, TempPath};

const SIGNAL_LIMIT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Lines of the log that an error shows.
const TAIL_LINES: usize = 40;

/// It is killed when it is dropped. It needs no Tokio runtime, so tests can share it.
pub struct Process {
    log_file: PathBuf,
    /// Deletes the log of [`Self::start`].
    temporary_log: Option<TempPath>,
    /// A directory that contains a file named after the process ID while the process runs.
    registry: Option<PathBuf>,
    state: Mutex<State>,
}

struct State {
    command: Command,
    child: Child,
    exit_status: Option<ExitStatus>,
    /// The size of the log at the last start.
    log_from: u64,
}

impl Process {
    /// Starts `command` with a temporary log. A failed test shows the end of that log.
    pub fn start(command: Command) -> Result<Self> {
        let log_file = NamedTempFile::new()?.into_temp_path();
        let mut process = Self::spawn(command, &log_file, None)?;
        process.temporary_log = Some(log_file);
        Ok(process)
    }

    /// Starts `command`, and appends its output to `log_file`. Each process ID is recorded in `registry`.
    pub fn spawn(command: Command, log_file: &Path, registry: Option<PathBuf>) -> Result<Self> {
        let state = Mutex::new(State::launch(command, log_file, registry.as_deref())?);
        Ok(Self { log_file: log_file.to_owned(), temporary_log: None, registry, state })
    }

    /// Starts the same command again after the process has exited. It does not wait for readiness.
    pub fn relaunch(&self) -> Result<()> {
        ensure!(!self.is_running(), "{} is already running", self.name());
        let mut state = self.state.lock();
        let command = std::mem::replace(&mut state.command, Command::new(""));
        *state = State::launch(command, &self.log_file, self.registry.as_deref())?;
        Ok(())
    }

    /// The command of the next starts.
    pub fn command(&mut self) -> &mut Command {
        &mut self.state.get_mut().command
    }

    pub fn id(&self) -> Result<u32> {
        let state = self.state.lock();
        ensure!(state.exit_status.is_none(), "{} has exited", state.command.get_program().display());
        Ok(state.child.id())
    }

    /// `None` while the process is running or frozen.
    pub fn exit_status(&self) -> Option<ExitStatus> {
        let mut state = self.state.lock();
        if state.exit_status.is_none() {
            state.exit_status = Some(state.child.try_wait().ok()??);
            if let Some(registry) = &self.registry {
                // The directory may have been removed already.
                drop(std::fs::remove_file(registry.join(state.child.id().to_string())));
            }
        }
        state.exit_status
    }

    pub fn is_running(&self) -> bool {
        self.exit_status().is_none()
    }

    /// Sends a signal to the process, but not to its children. See [`send_signal`].
    pub fn signal(&self, signal: Signal) -> Result<()> {
        send_signal(Pid::from_raw(self.id()?.cast_signed()).context("a process ID")?, signal)
    }

    /// Sends SIGSTOP to the process and its children.
    pub fn freeze(&self) -> Result<()> {
        self.signal(Signal::STOP)?;
        self.signal_children(Signal::STOP)
    }

    /// Sends SIGCONT to the process and its children.
    pub fn thaw(&self) -> Result<()> {
        self.signal_children(Signal::CONT)?;
        self.signal(Signal::CONT)
    }

    /// Sends SIGKILL to the process and its children, and blocks until the process has exited.
    pub fn kill(&self) -> Result<()> {
        self.freeze()?;
        self.signal_children(Signal::KILL)?;
        self.signal(Signal::KILL)?;
        self.state.lock().child.wait()?;
        self.exit_status().map(drop).context("the process survived SIGKILL")
    }

    /// Sends `signal`, and waits for the exit.
    pub async fn end(&self, signal: Signal) -> Result<ExitStatus> {
        self.signal(signal)?;
        self.wait_for_end(SIGNAL_LIMIT).await
    }

    pub async fn wait_for_end(&self, limit: Duration) -> Result<ExitStatus> {
        self.wait_for("its exit", limit, async || self.exit_status()).await
    }

    /// Waits for a line with `text` in the output since the last start, and returns the first such line.
    pub async fn wait_for_log(&self, text: &str, limit: Duration) -> Result<String> {
        let find = async || {
            let log = self.log();
            let mut lines = log.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n'));
            lines.find(|line| line.contains(text)).map(str::to_owned)
        };
        self.wait_for(&format!("the log line {text:?}"), limit, find).await
    }

    /// Polls `condition`. It fails early if the process exits.
    pub async fn wait_for<T, F: Future<Output = Option<T>>>(
        &self,
        what: &str,
        limit: Duration,
        condition: impl Fn() -> F,
    ) -> Result<T> {
        let started = Instant::now();
        loop {
            let exit_status = self.exit_status();
            if let Some(value) = condition().await {
                return Ok(value);
            }
            if let Some(status) = exit_status {
                bail!("{} ended with {status} before {what}:\n{}", self.name(), self.log_tail());
            }
            ensure!(started.elapsed() < limit, "{what}: not within {limit:?}:\n{}", self.log_tail());
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// The output since the last start.
    pub fn log(&self) -> String {
        let log = std::fs::read(&self.log_file).unwrap_or_default();
        String::from_utf8_lossy(log.get(self.state.lock().log_from as usize..).unwrap_or_default())
            .into_owned()
    }

    pub fn log_file(&self) -> &Path {
        &self.log_file
    }

    pub fn log_tail(&self) -> String {
        let log = self.log();
        let lines: Vec<_> = log.lines().collect();
        lines[lines.len().saturating_sub(TAIL_LINES)..].join("\n")
    }

    fn name(&self) -> String {
        self.state.lock().command.get_program().display().to_string()
    }

    fn signal_children(&self, signal: Signal) -> Result<()> {
        let parent = format!("PPid:\t{}", self.id()?);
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

impl State {
    fn launch(mut command: Command, log_file: &Path, registry: Option<&Path>) -> Result<Self> {
        let log = OpenOptions::new().create(true).append(true).open(log_file)?;
        let log_from = log.metadata()?.len();
        let child = command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn();
        let child = child.with_context(|| format!("start {}", command.get_program().display()))?;
        if let Some(registry) = registry {
            std::fs::write(registry.join(child.id().to_string()), "")?;
        }
        Ok(Self { command, child, exit_status: None, log_from })
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if self.is_running()
            && let Err(error) = self.kill()
        {
            eprintln!("{error:#}");
        }
        if self.temporary_log.is_some() {
            println!("the end of the log of {}:\n{}", self.name(), self.log_tail());
        }
    }
}

/// After SIGSTOP, it waits until all threads have stopped. On a busy machine they can still answer a request before that.
pub fn send_signal(pid: Pid, signal: Signal) -> Result<()> {
    kill_process(pid, signal)?;
    let started = Instant::now();
    while signal == Signal::STOP && !has_stopped(pid)? {
        ensure!(started.elapsed() < SIGNAL_LIMIT, "process {} does not stop", pid.as_raw_nonzero());
        std::thread::sleep(Duration::from_millis(1));
    }
    Ok(())
}

fn has_stopped(pid: Pid) -> Result<bool> {
    let threads = std::fs::read_dir(format!("/proc/{}/task", pid.as_raw_nonzero()))?;
    // A thread that has exited has no file.
    let mut stats = threads.flatten().flat_map(|thread| std::fs::read_to_string(thread.path().join("stat")));
    Ok(stats.all(|stat| stat.rsplit_once(") ").is_some_and(|(_, state)| state.starts_with(['T', 'Z', 'X']))))
}
