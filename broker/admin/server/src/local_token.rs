//! The file `admin.token` in the data directory, and the sockets through which the CLI finds it.

use futures::future::join_all;
use std::fs::{self, OpenOptions, Permissions};
use std::io::{self, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tidemill_contract::names::admin_token_socket;
use tidemill_reload::{FileError, read_secret};
use tidemill_runtime::random::random_bytes;
use tokio::io::AsyncWriteExt;
use tokio::net::UnixListener;

const LOG_TARGET: &str = "tidemill_broker::admin::local_token";
const MODE: u32 = 0o600;
/// The pause after a failed `accept`, which usually means that no file descriptor is free.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// At startup, deletes a token to which other users had access, and restores the mode of any other token.
pub(super) fn protect(path: &Path) -> Result<(), FileError> {
    let Ok(file) = fs::symlink_metadata(path) else { return Ok(()) };
    // Kubernetes adds the permissions of `fsGroup` whenever it mounts a volume, so those do not count.
    let is_private = file.uid() == rustix::process::geteuid().as_raw() && file.mode() & 0o007 == 0;
    let result = if is_private {
        fs::set_permissions(path, Permissions::from_mode(MODE))
    } else {
        fs::remove_file(path)
    };
    result.map_err(|error| FileError::new(path, error))
}

/// Returns the token. Creates a new one if the file is missing or too short.
pub(super) fn read_or_create(path: &Path, bytes_min: usize) -> Result<Vec<u8>, FileError> {
    let failed = |error: io::Error| FileError::new(path, error);
    // A failed read, for example for lack of file descriptors, must not replace a valid token.
    if fs::metadata(path).is_ok_and(|file| file.len() > bytes_min as u64) {
        return read_secret(path, bytes_min);
    }
    let random =
        random_bytes::<32>().ok_or_else(|| FileError::new(path, "cannot generate a random token"))?;
    let token = hex::encode(random);
    // If this fails for an existing file, `create_new` fails too.
    let _ = fs::remove_file(path);
    let mut file = OpenOptions::new().write(true).create_new(true).mode(MODE).open(path).map_err(failed)?;
    file.write_all(format!("{token}\n").as_bytes()).and_then(|()| file.sync_all()).map_err(failed)?;
    Ok(token.into_bytes())
}

/// Sends the path of the token file to every local process that connects. The mode of the file protects the token.
#[derive(Debug, Default)]
pub(super) struct PathSockets {
    path: PathBuf,
    sockets: Vec<UnixListener>,
}

impl PathSockets {
    /// The broker must already listen on `ports`, because the CLI sends the token to a port that has such a socket.
    pub(super) fn bind(path: &Path, ports: impl Iterator<Item = SocketAddr>) -> Self {
        let bind = |address| {
            UnixListener::bind(admin_token_socket(address))
                .inspect_err(|error| {
                    tracing::warn!(
                        target: LOG_TARGET,
                        %address,
                        %error,
                        "cannot bind the socket through which the CLI finds admin.token; pass the file with --token-file"
                    );
                })
                .ok()
        };
        Self { path: path.to_owned(), sockets: ports.flat_map(loopback_addresses).filter_map(bind).collect() }
    }

    pub(super) async fn serve(self) {
        let serve = async |socket: &UnixListener| {
            loop {
                match socket.accept().await {
                    // A path fits into the buffer of the socket, so no client can delay the others.
                    Ok((mut client, _)) => drop(client.write_all(self.path.as_os_str().as_bytes()).await),
                    Err(_) => tokio::time::sleep(RETRY_INTERVAL).await,
                }
            }
        };
        join_all(self.sockets.iter().map(serve)).await;
    }
}

/// The loopback addresses at which `bound` accepts connections.
fn loopback_addresses(bound: SocketAddr) -> impl Iterator<Item = SocketAddr> {
    let addresses = match bound.ip() {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => vec![Ipv4Addr::LOCALHOST.into()],
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => vec![Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()],
        IpAddr::V4(_) | IpAddr::V6(_) => vec![bound.ip()],
    };
    addresses.into_iter().filter(IpAddr::is_loopback).map(move |address| (address, bound.port()).into())
}
