//! Finds the `admin.token` of a broker on this machine.

use rustix::fs::{Mode, OFlags};
use std::ffi::OsString;
use std::fs::{File, Metadata};
use std::io::Read;
use std::net::SocketAddr;
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tidemill_contract::names::{ADMIN_TOKEN_FILE, admin_token_socket};
use tidemill_contract::text::decode_strict;
use tokio::io::AsyncReadExt;
use tokio::net::UnixStream;

/// The limit for the path and for the token.
const BYTES_MAX: u64 = 16 << 10;
const WAIT_MAX: Duration = Duration::from_secs(5);

/// The token of the broker that listens on `server`, if this user can read it.
///
/// The path comes from a Unix socket that a broker binds after its port, so a tunnel to another host has none. Any
/// process can bind that name. The file therefore counts only if that process could read it too.
pub(super) async fn find(server: SocketAddr) -> Option<String> {
    let mut socket = UnixStream::connect(admin_token_socket(server)).await.ok()?;
    // A process of another container has no ID here. It can have the same user without having the same files.
    let process = socket.peer_cred().ok().filter(|process| process.pid() != Some(0))?;
    let mut path = Vec::new();
    tokio::time::timeout(WAIT_MAX, (&mut socket).take(BYTES_MAX).read_to_end(&mut path)).await.ok()?.ok()?;
    read_owned(&PathBuf::from(OsString::from_vec(path)), process.uid())
}

fn read_owned(path: &Path, user: u32) -> Option<String> {
    let is_owned = |file: Metadata| file.is_file() && file.uid() == user;
    // Checked before and after `open`: opening a device has side effects, and the file can be replaced in between.
    if !path.ends_with(ADMIN_TOKEN_FILE) || !path.symlink_metadata().is_ok_and(is_owned) {
        return None;
    }
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let file = File::from(rustix::fs::open(path, flags, Mode::empty()).ok()?);
    if !file.metadata().is_ok_and(is_owned) {
        return None;
    }
    let mut token = Vec::new();
    file.take(BYTES_MAX).read_to_end(&mut token).ok()?;
    Some(decode_strict(&token).ok()?.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_token_file_of_the_user_of_the_server_is_read() {
        let (directory, user) = (tempfile::tempdir().unwrap(), rustix::process::geteuid().as_raw());
        let [token, other, link] =
            ["admin.token", "id_rsa", "links/admin.token"].map(|name| directory.path().join(name));
        std::fs::write(&token, "secret\n").unwrap();
        std::fs::write(&other, "secret\n").unwrap();
        std::fs::create_dir(link.parent().unwrap()).unwrap();
        std::os::unix::fs::symlink(&other, &link).unwrap();

        assert_eq!(read_owned(&token, user).as_deref(), Some("secret"));
        assert_eq!(read_owned(&token, user + 1), None);
        assert_eq!([read_owned(&other, user), read_owned(&link, user)], [None, None]);
    }
}
