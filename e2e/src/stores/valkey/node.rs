//! One Valkey or Redis process, and the commands of its administrator.

use crate::broker::free_port;
use crate::stores::{Process, ServerDirectory};
use crate::wait::until;
use anyhow::{Context, Result};
use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, FromRedisValue};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// The initial password of all users.
pub const PASSWORD: &str = "valkey-test-password";
/// The deadline for a start or a change of the topology.
pub const PATIENCE: Duration = Duration::from_secs(120);

/// A server or a Sentinel.
pub struct Node {
    pub address: SocketAddr,
    pub process: Process,
    pub directory: PathBuf,
}

impl Node {
    pub(super) async fn start(
        parent: &ServerDirectory,
        program: &Path,
        name: &str,
        settings: &str,
    ) -> Result<Self> {
        let (directory, port) = (parent.path().join(name), free_port()?);
        std::fs::create_dir(&directory)?;
        let file = directory.join("server.conf");
        std::fs::write(&file, format!("bind 127.0.0.1\nport {port}\nrequirepass {PASSWORD}\n{settings}\n"))?;
        let mut command = Command::new(program);
        command.current_dir(&directory).arg(file).args(name.starts_with("sentinel").then_some("--sentinel"));
        let node =
            Self { address: ([127, 0, 0, 1], port).into(), process: parent.spawn(name, command)?, directory };
        node.wait_for("PING", "PONG").await?;
        Ok(node)
    }

    /// Connects as the administrator.
    ///
    /// # Errors
    ///
    /// When the server does not respond.
    pub async fn connect(&self) -> Result<MultiplexedConnection> {
        let limit = Some(Duration::from_secs(30));
        let config = AsyncConnectionConfig::new().set_connection_timeout(limit).set_response_timeout(limit);
        let client = redis::Client::open(format!("redis://:{PASSWORD}@{}", self.address))?;
        Ok(client.get_multiplexed_async_connection_with_config(&config).await?)
    }

    /// Runs a command on a new connection. Each space separates two arguments.
    ///
    /// # Errors
    ///
    /// When the command fails.
    pub async fn query<T: FromRedisValue>(&self, command: &str) -> Result<T> {
        let (words, mut connection) = (command.split(' ').collect::<Vec<_>>(), self.connect().await?);
        let response = redis::Cmd::new().arg(words).query_async(&mut connection).await;
        response.with_context(|| format!("{command} at {}", self.address))
    }

    /// Like [`Self::query`], without the response.
    ///
    /// # Errors
    ///
    /// When the command fails.
    pub async fn run(&self, command: &str) -> Result<()> {
        self.query(command).await
    }

    /// Repeats a command until its response contains `text`.
    ///
    /// # Errors
    ///
    /// After [`PATIENCE`], with the log of the server.
    pub async fn wait_for(&self, command: &str, text: &str) -> Result<()> {
        let check = || async { Ok(self.query::<String>(command).await?.contains(text).then_some(())) };
        until(&format!("{command} returns {text}"), PATIENCE, check).await.with_context(|| self.process.log())
    }

    /// The number of replicas that are online.
    ///
    /// # Errors
    ///
    /// When the server does not respond.
    pub async fn online_replicas(&self) -> Result<u16> {
        Ok(self.query::<String>("INFO replication").await?.matches("state=online").count().try_into()?)
    }

    /// Disables a user and closes its connections. Each peer has its own user, so this cuts the link to one peer.
    ///
    /// # Errors
    ///
    /// When the server does not respond.
    pub async fn block(&self, user: &str) -> Result<()> {
        self.run(&format!("ACL SETUSER {user} off")).await?;
        self.run(&format!("CLIENT KILL USER {user}")).await
    }
}
