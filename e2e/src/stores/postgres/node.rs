//! One PostgreSQL server and its data directory.

use crate::broker::free_address;
use crate::site::output_of;
use crate::stores::{Process, ServerDirectory};
use crate::wait::{until, until_true};
use anyhow::{Context, Result};
use std::net::SocketAddr;
use std::os::unix::fs::{PermissionsExt, chown};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use tokio_postgres::types::FromSqlOwned;
use tokio_postgres::{Client, NoTls};

pub(super) const DATABASE: &str = "postgres";
pub(super) const LIMIT: Duration = Duration::from_secs(90);

/// SCRAM is slow in a debug build. A killed server would leave POSIX shared memory behind.
const SETTINGS: &str = "listen_addresses = '127.0.0.1'
unix_socket_directories = ''
max_connections = 300
password_encryption = md5
dynamic_shared_memory_type = mmap
wal_keep_size = 512MB
wal_retrieve_retry_interval = 200ms
";
/// The method `md5` uses SCRAM for a password that is stored for SCRAM.
const ACCESS: &str = "host all,replication admin 127.0.0.1/32 trust\nhost all all 127.0.0.1/32 md5\n";

/// PostgreSQL does not run as root, so root runs it as `nobody`.
pub(super) fn account() -> Option<u32> {
    rustix::process::geteuid().is_root().then_some(65_534)
}

fn make_private(path: &Path, mode: u32) -> Result<()> {
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode))?;
    Ok(chown(path, account(), account())?)
}

/// A program from `TIDEMILL_E2E_POSTGRES`, or from the newest Debian package.
fn program(name: &str) -> Result<PathBuf> {
    if let Some(directory) = std::env::var_os("TIDEMILL_E2E_POSTGRES") {
        return Ok(Path::new(&directory).join(name));
    }
    let versions = std::fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    let newest =
        versions.map(|version| version.path().join("bin")).filter(|bin| bin.join("postgres").exists()).max();
    Ok(newest.context("PostgreSQL is not installed; run deploy/local/packages.sh postgres")?.join(name))
}

pub struct Node {
    pub address: SocketAddr,
    name: String,
    data: PathBuf,
    process: Option<Process>,
}

impl Node {
    pub(super) fn new(directory: &ServerDirectory, number: usize) -> Result<Self> {
        let name = format!("n{number}");
        Ok(Self { address: free_address()?, data: directory.path().join(&name), name, process: None })
    }

    pub(super) async fn start_as_primary(&mut self, directory: &ServerDirectory) -> Result<()> {
        self.create_data("initdb", &["--username=admin", "--auth=trust", "--no-locale", "--encoding=UTF8"])
            .await?;
        self.write_file("postgresql.conf", SETTINGS)?;
        self.write_file("pg_hba.conf", ACCESS)?;
        self.launch(directory).await
    }

    pub(super) async fn start_as_standby(&mut self, directory: &ServerDirectory, source: &str) -> Result<()> {
        if let Some(process) = self.process.take() {
            drop(process);
            std::fs::remove_dir_all(&self.data)?;
        }
        self.create_data(
            "pg_basebackup",
            &["--write-recovery-conf", "--checkpoint=fast", "--dbname", source],
        )
        .await?;
        self.launch(directory).await
    }

    fn command(&self, name: &str) -> Result<Command> {
        let mut command = Command::new(program(name)?);
        command.env_clear().current_dir("/").arg("-D").arg(&self.data);
        if let Some(account) = account() {
            command.uid(account).gid(account);
        }
        Ok(command)
    }

    async fn create_data(&self, name: &str, arguments: &[&str]) -> Result<()> {
        std::fs::create_dir(&self.data)?;
        make_private(&self.data, 0o700)?;
        let mut command = tokio::process::Command::from(self.command(name)?);
        output_of(command.arg("--no-sync").args(arguments).kill_on_drop(true)).await.map(drop)
    }

    async fn launch(&mut self, directory: &ServerDirectory) -> Result<()> {
        let mut command = self.command("postgres")?;
        command.args(["-p", &self.address.port().to_string()]);
        self.process = Some(directory.spawn(&self.name, command)?);
        self.process().wait_for_log("database system is ready to accept", LIMIT).await.map(drop)
    }

    #[must_use]
    pub fn process(&self) -> &Process {
        self.process.as_ref().expect("the fixture starts every node")
    }

    /// Starts a killed server with its files.
    ///
    /// # Errors
    ///
    /// When it does not start.
    pub async fn relaunch(&self) -> Result<()> {
        // The start fails until the last killed backend has released the shared memory.
        until("PostgreSQL restarts", LIMIT, || async {
            self.process().relaunch()?;
            self.process().wait_for_log("database system is ready to accept", LIMIT).await.map(|_| Some(()))
        })
        .await
    }

    /// Writes a file in the data directory that only the server can read.
    ///
    /// # Errors
    ///
    /// When the file cannot be written.
    pub fn write_file(&self, name: &str, contents: impl AsRef<[u8]>) -> Result<()> {
        std::fs::write(self.data.join(name), contents)?;
        make_private(&self.data.join(name), 0o600)
    }

    /// Runs a client program, such as `pg_dump`, as the superuser.
    ///
    /// # Errors
    ///
    /// When the program fails.
    pub async fn run_client(&self, name: &str, arguments: &[&str]) -> Result<()> {
        let mut command = tokio::process::Command::new(program(name)?);
        output_of(command.arg("--dbname").arg(self.target()).args(arguments).kill_on_drop(true))
            .await
            .map(drop)
    }

    fn target(&self) -> String {
        format!("host=127.0.0.1 port={} user=admin dbname={DATABASE}", self.address.port())
    }

    /// Connects as the superuser.
    ///
    /// # Errors
    ///
    /// When the server is unavailable.
    pub async fn client(&self) -> Result<Client> {
        let (client, connection) = tokio_postgres::connect(&self.target(), NoTls).await?;
        tokio::spawn(connection);
        Ok(client)
    }

    /// Runs statements as the superuser.
    ///
    /// # Errors
    ///
    /// When a statement fails.
    pub async fn execute(&self, sql: &str) -> Result<()> {
        self.client().await?.batch_execute(sql).await.with_context(|| sql.to_owned())
    }

    /// The result of `SELECT expression`.
    ///
    /// # Errors
    ///
    /// When the query fails, or does not return one value of this type.
    pub async fn value<T: FromSqlOwned>(&self, expression: &str) -> Result<T> {
        Ok(self.client().await?.query_one(&format!("SELECT {expression}"), &[]).await?.try_get(0)?)
    }

    /// Waits until `SELECT condition` is true.
    ///
    /// # Errors
    ///
    /// After 90 s.
    pub async fn wait_for(&self, condition: &str) -> Result<()> {
        until_true(condition, LIMIT, || self.value(condition)).await
    }

    /// Changes a server setting, and waits until new connections have it.
    ///
    /// # Errors
    ///
    /// When the server rejects the setting.
    pub async fn set(&self, name: &str, value: &str) -> Result<()> {
        self.execute(&format!("ALTER SYSTEM SET {name} = '{value}'")).await?;
        self.execute("SELECT pg_reload_conf()").await?;
        self.wait_for(&format!("current_setting('{name}') = '{value}'")).await
    }
}
