//! Opens ports, for both IP families where the machine has both.

use socket2::{Domain, Socket, Type};
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use tidemill_contract::network::socket_address;
use tokio::net::TcpListener;

/// Connections that wait to be accepted; the system may allow fewer.
const BACKLOG: i32 = 4_096;

/// Listens on `host:port`. `[::]` takes IPv4, too, and is `0.0.0.0` on a machine without IPv6.
///
/// # Errors
///
/// [`io::Error`] if the address is invalid or in use.
pub async fn bind(address: &str) -> io::Result<TcpListener> {
    let Some(address) = socket_address(address) else { return TcpListener::bind(address).await };
    match listen(address) {
        Err(error) if address.ip() == Ipv6Addr::UNSPECIFIED && error.kind() != io::ErrorKind::AddrInUse => {
            listen((Ipv4Addr::UNSPECIFIED, address.port()).into())
        }
        bound => bound,
    }
}

/// The second socket of `localhost`, on `::1`, if the machine has that.
pub fn bind_twin(address: &str, port: u16) -> Option<TcpListener> {
    let twin = address.starts_with("localhost:").then(|| listen((Ipv6Addr::LOCALHOST, port).into()))?;
    if twin.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::AddrInUse) {
        tracing::warn!(
            port,
            "another program listens on this port on ::1; clients that connect to localhost may reach that program"
        );
    }
    twin.ok()
}

fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    if address.is_ipv6() {
        socket.set_only_v6(false)?;
    }
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    TcpListener::from_std(socket.into())
}
