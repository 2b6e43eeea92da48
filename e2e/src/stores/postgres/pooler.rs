//! PgBouncer in front of the primary. It drops the startup options, as the pooler of CloudNativePG does.

use super::node::{LIMIT, account};
use super::{PASSWORD, PostgresServers, USER};
use crate::broker::free_address;
use crate::stores::Process;
use anyhow::Result;
use std::net::SocketAddr;
use std::os::unix::process::CommandExt;
use std::process::Command;

impl PostgresServers {
    /// # Errors
    ///
    /// When PgBouncer is not installed or does not start.
    pub async fn start_pooler(&self, mode: &str) -> Result<(SocketAddr, Process)> {
        let (address, file) = (free_address()?, self.directory.path().join("pgbouncer.ini"));
        let settings = format!(
            "[databases]
* = host=127.0.0.1 port={} user={USER} password={PASSWORD}
[pgbouncer]
listen_addr = 127.0.0.1
listen_port = {}
unix_socket_dir =
auth_type = any
pool_mode = {mode}
ignore_startup_parameters = extra_float_digits,options
",
            self.primary().address.port(),
            address.port()
        );
        std::fs::write(&file, settings)?;
        let mut command = Command::new("/usr/sbin/pgbouncer");
        command.arg(file);
        if let Some(account) = account() {
            command.uid(account).gid(account);
        }
        let process = self.directory.spawn(&format!("pgbouncer-{mode}"), command)?;
        process.wait_for_log("process up", LIMIT).await?;
        Ok((address, process))
    }
}
