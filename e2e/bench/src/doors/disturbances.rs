//! The latency of 50 pairs, with 5,000 messages a second at QoS 1, beside clients that misbehave.

use super::client::{Client, Transport};
use super::on_threads;
use crate::pair::{self, Plan};
use crate::pairs::{self, PAIRS};
use crate::table::Figure;
use anyhow::{Result, bail};
use bytes::BytesMut;
use serde_json::json;
use std::io::ErrorKind;
use std::time::{Duration, Instant};
use tidemill_e2e::broker::{Broker, free_port};
use tidemill_e2e::connection::Connection;
use tidemill_e2e::raw_client::RawClient;
use tidemill_e2e::site::{HOST, Site};
use tidemill_e2e::wire::put_login;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

const HALF_OPEN: u32 = 10_000;
const DRIPPING: u32 = 100;
const HANDSHAKES_PER_SECOND: u32 = 1_000;
const HANDSHAKES_AT_ONCE: u32 = 8;

pub(super) async fn run(site: &Site, duration: Duration) -> Result<Vec<Figure>> {
    let start = || site.broker(json!({}));
    let calm = p99(&start().await?, duration).await?;
    let mut figures = vec![Figure::new("p99 µs, undisturbed", calm)];
    {
        let broker = start().await?;
        let sockets = open_silent(&broker, HALF_OPEN).await?;
        figures.push(Figure::new("p99 µs, 10,000 half-open connections", p99(&broker, duration).await?));
        let is_open = |socket: &&TcpStream| {
            socket.try_read(&mut [0]).is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
        };
        figures.push(Figure::new("… still open at the end", sockets.iter().filter(is_open).count() as f64));
    }
    figures.push(Figure::new(
        "p99 µs, a subscriber to `#` that never reads",
        beside_deaf(&start().await?, duration).await?,
    ));
    figures.push(Figure::new(
        "p99 µs, 100 clients at one byte a second",
        beside_dripping(&start().await?, duration).await?,
    ));

    let port = free_port()?;
    let broker =
        site.broker(json!({"listeners": [site.listener("mqtt", 0), site.listener("mqtts", port)]})).await?;
    let transport = Transport::tls(site, port)?;
    let handshakes = tokio::task::spawn_blocking(move || shake_hands(&transport, duration));
    figures.push(Figure::new("p99 µs, 1,000 TLS handshakes a second", p99(&broker, duration).await?));
    figures.push(Figure::new("… handshakes a second reached", handshakes.await?? / duration.as_secs_f64()));
    Ok(figures)
}

async fn p99(broker: &Broker, duration: Duration) -> Result<f64> {
    let (endpoint, pace) = (broker.mqtt().clone(), pairs::pace(5_000));
    let plan = Plan { endpoint, qos: 1, persistent: false, pace, payload_bytes: 64, duration };
    let all = (0..PAIRS).map(|number| pair::run(plan.clone(), plan.endpoint.clone(), number));
    Ok(pairs::measure(all, || broker.cpu_micros()).await?.latencies.micros(99))
}

async fn open_silent(broker: &Broker, count: u32) -> Result<Vec<TcpStream>> {
    let mut sockets = Vec::new();
    for number in 1..=count {
        sockets.push(TcpStream::connect((HOST, broker.mqtt().port)).await?);
        // A login shows that the broker has accepted those before it, so its backlog never overflows.
        if number.is_multiple_of(100) {
            Connection::open(broker.mqtt(), "probe", true).await?;
        }
    }
    Ok(sockets)
}

async fn beside_deaf(broker: &Broker, duration: Duration) -> Result<f64> {
    let mut deaf = Connection::open(broker.mqtt(), "deaf", true).await?;
    deaf.subscribe(&["#"], 0).await?;
    // The pairs alone would take minutes to fill the buffers of its socket.
    let (mut filler, payload) = (RawClient::log_in(broker.mqtt(), "filler", None).await?, vec![0; 64 * 1024]);
    for _ in 0..256 {
        filler.publish("filler", &payload, 0, false).await?;
    }
    p99(broker, duration).await
}

async fn beside_dripping(broker: &Broker, duration: Duration) -> Result<f64> {
    let mut sockets = open_silent(broker, DRIPPING).await?;
    let mut connect = BytesMut::new();
    put_login(&mut connect, 4, &"x".repeat(1_000), None);
    let drip = async {
        let mut ticks = tokio::time::interval(Duration::from_secs(1) / DRIPPING);
        for byte in connect {
            for socket in &mut sockets {
                ticks.tick().await;
                // In a long run the broker closes them, as it should.
                let _ = socket.write_u8(byte).await;
            }
        }
    };
    tokio::select! {
        micros = p99(broker, duration) => micros,
        () = drip => bail!("the run is longer than the CONNECT"),
    }
}

/// Returns how many were made.
fn shake_hands(transport: &Transport, duration: Duration) -> Result<f64> {
    let started = Instant::now();
    on_threads(0..HANDSHAKES_AT_ONCE, |first| {
        let mut done = 0;
        while started.elapsed() < duration {
            let number = first + done * HANDSHAKES_AT_ONCE;
            let due = Duration::from_secs(number.into()) / HANDSHAKES_PER_SECOND;
            std::thread::sleep(due.saturating_sub(started.elapsed()));
            Client::connect(transport, &format!("h{number}"), None)?.disconnect()?;
            done += 1;
        }
        Ok(done)
    })
}
