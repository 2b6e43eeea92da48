//! Adds network delay to a connection. It uses threads, because Tokio's timers have a resolution of 1 ms.

use std::io::{Read, Result, Write};
use std::net::{Shutdown, TcpStream};
use std::time::Duration;

const DELAY: Duration = Duration::from_millis(1);
const CHUNK_BYTES: usize = 256 << 10;

/// Forwards each connection to `port` on loopback.
pub(super) async fn serve(listener: tokio::net::TcpListener, port: u16) {
    while let Ok((client, _)) = listener.accept().await {
        // The connection is closed if Kafka does not listen yet.
        drop(client.into_std().and_then(|client| connect(client, port)));
    }
}

fn connect(client: TcpStream, port: u16) -> Result<()> {
    let kafka = TcpStream::connect(("127.0.0.1", port))?;
    client.set_nonblocking(false)?;
    for (from, to) in [(client.try_clone()?, kafka.try_clone()?), (kafka, client)] {
        to.set_nodelay(true)?;
        std::thread::spawn(move || forward(from, to));
    }
    Ok(())
}

/// Bytes that arrive during the delay of earlier bytes wait for up to twice the delay.
fn forward(mut from: TcpStream, mut to: TcpStream) {
    let mut buffer = vec![0; CHUNK_BYTES];
    while let Ok(count @ 1..) = from.read(&mut buffer) {
        std::thread::sleep(DELAY);
        if to.write_all(&buffer[..count]).is_err() {
            break;
        }
    }
    drop(to.shutdown(Shutdown::Both));
}
