//! One Kafka broker's process.

use super::files::Files;
use crate::signal::send_signal;
use anyhow::{Context, Result, bail, ensure};
use parking_lot::Mutex;
use rustix::process::{Pid, Signal};
use std::fs::OpenOptions;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

const START_LIMIT: Duration = Duration::from_secs(90);
const STOP_LIMIT: Duration = Duration::from_secs(60);
/// Lines of a broker's log that an error shows.
const LOG_LINES_MAX: usize = 30;
/// Only the quick compiler and the smallest garbage collector, because these brokers start often and work little.
const JVM: [&str; 10] = [
    "-Xmx256m",
    "-XX:TieredStopAtLevel=1",
    "-XX:+UseSerialGC",
    "-XX:-UsePerfData",
    "-Xshare:auto",
    "-Djava.awt.headless=true",
    "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn",
    "-Dorg.slf4j.simpleLogger.log.kafka.server.KafkaRaftServer=info",
    "-Dorg.slf4j.simpleLogger.showDateTime=true",
    "-Dorg.slf4j.simpleLogger.dateTimeFormat=yyyy-MM-dd HH:mm:ss,SSS",
];

/// `java` with Kafka's classes and the plugins; what follows is the name of one and its arguments.
pub(super) fn java(files: &Files) -> Result<Command> {
    let mut command = Command::new("java");
    command.args(JVM).arg("-cp").arg(files.class_path()?);
    Ok(command)
}

pub(super) struct Process {
    id: u16,
    log: PathBuf,
    /// `None` after its end.
    running: Mutex<Option<Running>>,
}

struct Running {
    child: Child,
    /// Where its lines begin in the log, which its predecessors share.
    log_from: usize,
}

impl Process {
    pub(super) fn spawn(files: &Files, id: u16) -> Result<Self> {
        let process = Self { id, log: files.log(id), running: Mutex::new(None) };
        process.launch(files)?;
        Ok(process)
    }

    pub(super) fn launch(&self, files: &Files) -> Result<()> {
        let mut running = self.running.lock();
        ensure!(running.is_none(), "Kafka broker {} runs already", self.id);
        let log = OpenOptions::new().create(true).append(true).open(&self.log)?;
        let log_from = usize::try_from(log.metadata()?.len())?;
        let mut command = java(files)?;
        command.arg(format!("-Djdk.net.hosts.file={}", files.hosts(self.id).display()));
        command.arg("kafka.Kafka").arg(files.properties(self.id));
        command
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .process_group(files.process_group()?);
        *running = Some(Running { child: command.spawn().context("start java")?, log_from });
        Ok(())
    }

    /// Waits for the line that Kafka logs once it can take partitions; its port opens before that.
    pub(super) async fn wait_until_started(&self) -> Result<()> {
        let started = crate::wait::until("Kafka's start", START_LIMIT, || async {
            let log = std::fs::read_to_string(&self.log)?;
            let mut running = self.running.lock();
            let running = running.as_mut().context("it was stopped")?;
            let ended = running.child.try_wait()?;
            Ok(match log.get(running.log_from..).is_some_and(|news| news.contains("Kafka Server started")) {
                true => Some(None),
                false => ended.map(Some),
            })
        });
        match started.await {
            Ok(None) => Ok(()),
            Ok(Some(status)) => bail!("Kafka broker {} ended with {status}:\n{}", self.id, self.log_tail()),
            Err(error) => bail!("Kafka broker {}: {error}:\n{}", self.id, self.log_tail()),
        }
    }

    pub(super) fn pid(&self) -> Option<u32> {
        self.running.lock().as_ref().map(|running| running.child.id())
    }

    pub(super) fn signal(&self, signal: Signal) -> Result<()> {
        let running = self.running.lock();
        let child =
            &running.as_ref().with_context(|| format!("Kafka broker {} does not run", self.id))?.child;
        let pid = Pid::from_raw(i32::try_from(child.id())?).context("a process id")?;
        send_signal(pid, signal)
    }

    pub(super) fn kill(&self) -> Result<()> {
        let mut running = self.running.lock().take();
        let child =
            &mut running.as_mut().with_context(|| format!("Kafka broker {} does not run", self.id))?.child;
        child.kill()?;
        child.wait()?;
        Ok(())
    }

    pub(super) async fn stop(&self) -> Result<()> {
        self.signal(Signal::TERM)?;
        crate::wait::until("the end of a Kafka broker", STOP_LIMIT, || async {
            let mut running = self.running.lock();
            Ok(running.as_mut().context("it was killed")?.child.try_wait()?)
        })
        .await?;
        *self.running.lock() = None;
        Ok(())
    }

    fn log_tail(&self) -> String {
        let text = std::fs::read_to_string(&self.log).unwrap_or_default();
        let lines: Vec<_> = text.lines().collect();
        lines[lines.len().saturating_sub(LOG_LINES_MAX)..].join("\n")
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if self.running.lock().is_some()
            && let Err(error) = self.kill()
        {
            eprintln!("{error:#}");
        }
    }
}
