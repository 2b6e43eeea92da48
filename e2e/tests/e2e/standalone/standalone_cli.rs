//! The program `tidemill` against a broker process.

mod commands;
mod connection;
mod failures;
mod plugin;
mod tasks;
mod users;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;
use tempfile::TempDir;
use tidemill_e2e::broker::Broker;
use tidemill_e2e::environment::binary;
use tidemill_e2e::raw_client::RawClient;
use tidemill_e2e::wait::until_true;
use tokio::io::{AsyncBufReadExt, AsyncRead, BufReader, Lines};
use tokio::process::{Child, ChildStderr, ChildStdout, Command};
use tokio::time::timeout;

const LIMIT: Duration = Duration::from_secs(60);

pub(crate) struct Site {
    broker: Broker,
    directory: TempDir,
}

impl Site {
    pub(crate) async fn start(config: Value) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let broker =
            Broker::start(directory.path(), serde_json::from_value(config).unwrap(), &[]).await.unwrap();
        Self { broker, directory }
    }

    /// The environment selects this broker, and contains nothing else of the user except `PATH`.
    pub(crate) fn program(&self, program: &Path) -> Command {
        let mut command = Command::new(program);
        command.env_clear().env("PATH", std::env::var_os("PATH").unwrap()).current_dir(&self.directory);
        command.env("TIDEMILL_URL", format!("http://127.0.0.1:{}", self.broker.admin().port));
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
        command
    }

    /// Spaces separate the arguments.
    pub(crate) fn cli(&self, arguments: &str) -> Command {
        let mut command = self.program(&binary("tidemill").unwrap());
        command.args(arguments.split(' '));
        command
    }

    pub(crate) async fn expect(&self, arguments: &str, code: i32, text: &str) {
        expect(&mut self.cli(arguments), code, text).await;
    }

    pub(crate) async fn json(&self, arguments: &str) -> Value {
        serde_json::from_slice(&expect(self.cli(arguments).arg("-ojson"), 0, "").await).unwrap()
    }

    async fn until_printed(&self, arguments: &str, text: &str) {
        let printed =
            async || Ok(String::from_utf8(self.cli(arguments).output().await?.stdout)?.contains(text));
        until_true(&format!("`{arguments}` prints {text}"), LIMIT, printed).await.unwrap();
    }

    pub(crate) async fn client(&self, id: &str, clean: bool) -> RawClient {
        RawClient::connect(self.broker.mqtt(), 5, id, clean).await.unwrap().0
    }

    /// The names and the content of the files in a report.
    async fn unpack(&self, file: &str) -> String {
        let output = self.program(Path::new("tar")).args(["-xvzOf", file]).output().await.unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8([output.stderr, output.stdout].concat()).unwrap()
    }
}

/// Checks the exit code and that an output contains `text`, ignoring alignment. Returns the standard output.
pub(crate) async fn expect(command: &mut Command, code: i32, text: &str) -> Vec<u8> {
    let output = timeout(LIMIT, command.output()).await.unwrap().unwrap();
    let printed = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    let arguments = command.as_std().get_args();
    assert_eq!(output.status.code(), Some(code), "{arguments:?}:\n{printed}");
    assert!(
        printed.split_whitespace().collect::<Vec<_>>().join(" ").contains(text),
        "{arguments:?} without {text}:\n{printed}"
    );
    output.stdout
}

struct Running {
    child: Child,
    output: Lines<BufReader<ChildStdout>>,
    notes: Lines<BufReader<ChildStderr>>,
}

impl Running {
    /// Returns when the command is ready.
    async fn start(mut command: Command) -> Self {
        let mut child = command.spawn().unwrap();
        let mut notes = BufReader::new(child.stderr.take().unwrap()).lines();
        line_with(&mut notes, "Ctrl-C").await;
        Self { output: BufReader::new(child.stdout.take().unwrap()).lines(), child, notes }
    }

    fn pid(&self) -> Pid {
        Pid::from_raw(self.child.id().unwrap().cast_signed()).unwrap()
    }

    async fn stop(mut self, signal: Signal) -> Option<i32> {
        kill_process(self.pid(), signal).unwrap();
        exit_code(&mut self.child).await
    }
}

pub(crate) async fn exit_code(child: &mut Child) -> Option<i32> {
    timeout(LIMIT, child.wait()).await.unwrap().unwrap().code()
}

async fn line_with(lines: &mut Lines<BufReader<impl AsyncRead + Unpin>>, text: &str) -> String {
    let mut others = Vec::new();
    while let Ok(Ok(Some(line))) = timeout(LIMIT, lines.next_line()).await {
        if line.contains(text) {
            return line;
        }
        others.push(line);
    }
    panic!("no line contains {text}: {others:#?}");
}
