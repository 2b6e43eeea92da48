//! A broker process in a folder of its own, and clients that log in.

use crate::client::connect;
use crate::http::{request, request_with};
use crate::process::{PROGRAM, Process, command};
use crate::steps::{ConnectOptions, Endpoint};
use rustix::process::Signal;
use serde_json::json;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;
use tidemill_core::packet::{Connect, Version};
use tidemill_testkit::{process, wait};
use tokio::io::AsyncWriteExt;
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
        let mut child =
            command(&[]).args(line.split(' ')).current_dir(&self.0).stdin(Stdio::piped()).spawn().unwrap();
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
        let mut command = Command::new(PROGRAM);
        command.args(["--config", "config"]).args(flags).envs(variables.iter().copied()).current_dir(&self.0);
        let process = Process(process::Process::start(command).unwrap());
        let (addresses, admin) = process.addresses().await;
        let site = Site { process, folder: self, addresses, admin };
        site.until_shown("/readyz", "ready\n").await;
        site
    }
}

pub(crate) struct Site {
    process: Process,
    pub(crate) folder: Folder,
    pub(crate) addresses: Vec<SocketAddr>,
    pub(crate) admin: SocketAddr,
}

impl Site {
    /// Starts a broker that needs no other file than its config.
    pub(crate) async fn start(yaml: &str) -> Self {
        Folder::with(&[]).serve(yaml).await
    }

    /// Sends an admin request, and returns its status.
    pub(crate) async fn status(&self, method: &str, path: &str, body: &str) -> u16 {
        request_with(self.admin, method, path, body).await.status
    }

    /// Creates a stored user with [`PASSWORD`], and returns the status.
    pub(crate) async fn add_user(&self, name: &str) -> u16 {
        self.status("POST", "/v1/users", &json!({"name": name, "password": PASSWORD}).to_string()).await
    }

    pub(crate) async fn line_with(&self, text: &str) -> String {
        self.process.line_with(text).await
    }

    /// Sends SIGHUP, and returns the log up to its answer.
    pub(crate) async fn hang_up(&self) -> String {
        let process = &self.process.0;
        let answers = |log: &String| log.matches("checked all certificate").count();
        let before = answers(&process.log());
        self.process.signal(Signal::HUP);
        let answered = async || Some(process.log()).filter(|log| answers(log) > before);
        process.wait_for("the answer to SIGHUP", PATIENCE, answered).await.unwrap()
    }

    pub(crate) async fn replace(&self, name: &str, text: &str) {
        self.folder.write(name, text);
        self.hang_up().await;
    }

    pub(crate) async fn stop(self) -> Folder {
        assert!(self.process.end(Signal::TERM).await.success());
        self.folder
    }

    pub(crate) async fn kill(self) -> Folder {
        self.process.end(Signal::KILL).await;
        self.folder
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
}

impl Endpoint for Site {
    fn address(&self) -> SocketAddr {
        self.addresses[0]
    }
}

/// A password file in which everybody has [`PASSWORD`].
pub(crate) fn users(names: &[&str]) -> String {
    let hash = tidemill_access::hash::hash_generated(PASSWORD.as_bytes(), &[7; 16]);
    names.iter().map(|name| format!("{name}:{hash}\n")).collect()
}

/// The client id is the user name.
pub(crate) fn login(user: &str, password: &str) -> Connect {
    connect(Version::V5, user).with_login(user, password)
}

pub(crate) fn user(name: &str) -> Connect {
    login(name, PASSWORD)
}

pub(crate) fn lasting(connect: Connect) -> Connect {
    Connect { clean_start: false, session_expiry_secs: Some(600), ..connect }
}
