//! A broker process in a folder of its own, and clients that log in.

use crate::client::{Client, connect};
use crate::http::request;
use rustix::process::{Pid, Signal, kill_process};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;
use tidemill_core::packet::{Connect, Version};
use tidemill_testkit::wait;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, Command};
use tokio::sync::watch;
use tokio::time::timeout;

pub(crate) const PATIENCE: Duration = Duration::from_secs(60);
pub(crate) const PASSWORD: &str = "spring-tide";
pub(crate) const PLAIN: &str = "listeners: [{name: mqtt, protocol: mqtt, address: '127.0.0.1:0'}]\n";

pub(crate) struct Folder(tempfile::TempDir);

impl Folder {
    pub(crate) fn with(files: &[(&str, &str)]) -> Self {
        let folder = Self(tempfile::tempdir().unwrap());
        files.iter().for_each(|(name, text)| folder.write(name, text));
        folder
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    pub(crate) fn write(&self, name: &str, text: &str) {
        std::fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
        std::fs::write(self.path("unfinished"), text).unwrap();
        std::fs::rename(self.path("unfinished"), self.path(name)).unwrap();
    }

    /// Exit status and all output of a command.
    pub(crate) async fn run(&self, line: &str, input: &str) -> (i32, String) {
        let mut child = self.command(line).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        // It may end without reading.
        let _ = child.stdin.take().unwrap().write_all(input.as_bytes()).await;
        let output = timeout(PATIENCE, child.wait_with_output()).await.unwrap().unwrap();
        (output.status.code().unwrap(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
    }

    /// Starts a broker; with one plain listener if `yaml` names none.
    pub(crate) async fn serve(self, yaml: &str) -> Site {
        self.serve_logging(yaml, "info").await
    }

    pub(crate) async fn serve_logging(self, yaml: &str, level: &str) -> Site {
        self.serve_with_env(yaml, &[("TIDEMILL_LOG", level)]).await
    }

    pub(crate) async fn serve_with_env(self, yaml: &str, variables: &[(&str, &str)]) -> Site {
        self.serve_with_flags(yaml, variables, &[]).await
    }

    pub(crate) async fn serve_with_flags(
        self,
        yaml: &str,
        variables: &[(&str, &str)],
        flags: &[&str],
    ) -> Site {
        let unless = |key, text| if yaml.lines().any(|line| line.starts_with(key)) { "" } else { text };
        let (listeners, admin) =
            (unless("listeners:", PLAIN), unless("admin:", "admin: {address: '127.0.0.1:0'}\n"));
        let embedded = unless("embedded:", "embedded: {partitions: 1}\n");
        self.write("config", &format!("{listeners}{admin}{embedded}{yaml}"));
        let mut child =
            self.command("--config config").args(flags).envs(variables.iter().copied()).spawn().unwrap();
        let (mut lines, (writer, mut log)) =
            (BufReader::new(child.stderr.take().unwrap()).lines(), watch::channel(String::new()));
        tokio::spawn(async move {
            while let Ok(Some(line)) = lines.next_line().await {
                eprintln!("{line}");
                writer.send_modify(|all| all.extend([&line, "\n"]));
            }
        });
        let started: serde_json::Value =
            serde_json::from_str(&nth_line(&mut log, "broker started", 0).await).unwrap();
        let field = |name: &str| started["fields"][name].as_str().unwrap().to_owned();
        let list = field("addresses");
        let addresses = list[1..list.len() - 1].split(", ").map(|one| one.parse().unwrap()).collect();
        let site = Site { child, folder: self, log, addresses, admin: field("admin").parse().unwrap() };
        site.until_shown("/readyz", "ready\n").await;
        site
    }

    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_tidemill-broker"));
        command.args(line.split(' ')).current_dir(self.0.path()).stderr(Stdio::piped()).kill_on_drop(true);
        command
    }
}

pub(crate) struct Site {
    child: Child,
    pub(crate) folder: Folder,
    log: watch::Receiver<String>,
    pub(crate) addresses: Vec<SocketAddr>,
    pub(crate) admin: SocketAddr,
}

impl Site {
    pub(crate) async fn line_with(&self, text: &str) -> String {
        nth_line(&mut self.log.clone(), text, 0).await
    }

    /// Sends SIGHUP, and returns the log up to its answer.
    pub(crate) async fn hang_up(&self) -> String {
        let before = self.log.borrow().matches("checked all certificate").count();
        self.signal(Signal::HUP);
        nth_line(&mut self.log.clone(), "checked all certificate", before).await;
        self.log.borrow().clone()
    }

    pub(crate) async fn replace(&self, name: &str, text: &str) {
        self.folder.write(name, text);
        self.hang_up().await;
    }

    pub(crate) async fn stop(mut self) -> Folder {
        self.signal(Signal::TERM);
        assert!(self.child.wait().await.unwrap().success());
        self.folder
    }

    pub(crate) async fn kill(mut self) -> Folder {
        self.child.kill().await.unwrap();
        self.folder
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_raw(self.child.id().unwrap().try_into().unwrap()).unwrap(), signal).unwrap();
    }

    /// Asks the admin port until the answer has `text`, and returns that line.
    pub(crate) async fn until_shown(&self, path: &str, text: &str) -> String {
        let check = || async {
            let body = request(self.admin, "GET", path).await.body;
            Ok(body.split_inclusive('\n').find(|line| line.contains(text)).map(str::to_owned))
        };
        wait::expect(&format!("{text} in {path}"), PATIENCE, 20, check).await
    }

    pub(crate) async fn until_counted(&self, metric: &str, count: u32) {
        self.until_shown("/metrics", &format!("tidemill_{metric} {count}\n")).await;
    }

    /// The code of CONNACK.
    pub(crate) async fn answer(&self, connect: Connect) -> u8 {
        Client::connect_with(self.addresses[0], connect).await.1.body[1]
    }

    pub(crate) async fn enter(&self, connect: Connect) -> Client {
        let (client, connack) = Client::connect_with(self.addresses[0], connect).await;
        assert_eq!(connack.body[1], 0);
        client
    }
}

async fn nth_line(log: &mut watch::Receiver<String>, text: &str, skipped: usize) -> String {
    let find = |all: &String| all.lines().filter(|line| line.contains(text)).nth(skipped).map(str::to_owned);
    let all = timeout(PATIENCE, log.wait_for(|all| find(all).is_some()))
        .await
        .unwrap_or_else(|_| panic!("no line with {text}"));
    find(&all.expect("the broker ended")).unwrap()
}

/// A password file in which everybody has [`PASSWORD`].
pub(crate) fn users(names: &[&str]) -> String {
    let hash = tidemill_access::hash::hash_generated(PASSWORD.as_bytes(), &[7; 16]);
    names.iter().map(|name| format!("{name}:{hash}\n")).collect()
}

/// The client id is the user name.
pub(crate) fn login(user: &str, password: &str) -> Connect {
    Connect {
        user_name: Some(user.into()),
        password: Some(password.to_owned().into()),
        ..connect(Version::V5, user)
    }
}

pub(crate) fn user(name: &str) -> Connect {
    login(name, PASSWORD)
}

pub(crate) fn lasting(connect: Connect) -> Connect {
    Connect { clean_start: false, session_expiry_secs: Some(600), ..connect }
}
