//! The latency of clients while other clients misbehave.

use super::access::tls;
use super::logins::{PASSWORD, import_users};
use crate::clients::{
    Publishers, clean, concurrently, listen, on_own_thread, server, subscriber, with_login,
};
use crate::pairs::paced;
use crate::servers::{Brokers, Run, single_threaded};
use crate::table::Figures;
use anyhow::Result;
use serde_json::json;
use std::time::Duration;
use tidemill_e2e::broker::{Broker, free_port};
use tidemill_e2e::site::HOST;
use tidemill_load::client::Server;
use tidemill_load::inbox::{Inbox, Order};
use tidemill_load::messages::Messages;
use tidemill_load::pair::Pace;
use tidemill_load::peer::Peer;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep_until};

/// The p99 latency of pairs at 5,000 messages per second, in microseconds.
pub(crate) async fn pairs_p99(run: &Run, broker: &Broker) -> Result<f64> {
    Ok(paced(5_000).measure(&Brokers::of([broker])?, run.duration).await?.deliveries.micros(99))
}

/// Each measurement has a new broker.
pub(crate) async fn unruly_clients(run: &Run) -> Result<Figures> {
    Ok(vec![
        ("p99 µs, undisturbed", pairs_p99(run, &run.standalone(json!({})).await?).await?),
        ("p99 µs, 10,000 half-open connections", half_open(run).await?),
        ("p99 µs, a subscriber to `#` that never reads", blocked_subscriber(run).await?),
        ("p99 µs, 1,000 TLS handshakes a second", handshakes(run).await?),
    ])
}

async fn half_open(run: &Run) -> Result<f64> {
    let (broker, mut sockets) = (run.standalone(json!({})).await?, Vec::new());
    for number in 1..=run.size(10_000) {
        sockets.push(TcpStream::connect((HOST, broker.mqtt().port)).await?);
        // A login shows that the broker has accepted the earlier sockets, so its backlog never overflows.
        if number.is_multiple_of(100) {
            Peer::connect(&clean(&server(broker.mqtt()), "probe")).await?;
        }
    }
    pairs_p99(run, &broker).await
}

async fn blocked_subscriber(run: &Run) -> Result<f64> {
    let broker = run.standalone(json!({})).await?;
    let server = server(broker.mqtt());
    let _blocked = Peer::subscribe(&clean(&server, "blocked"), &["#".to_owned()], 0, |_| Ok(())).await?;
    // The pairs alone would take minutes to fill the buffers of its socket.
    let filler = Messages { payload_bytes: 64 << 10, count: 256, ..Messages::to("filler") };
    Publishers::connect(&[server], 1).await?.send(&filler).await?;
    pairs_p99(run, &broker).await
}

async fn handshakes(run: &Run) -> Result<f64> {
    let port = free_port()?;
    let listeners = [run.site.listener("mqtt", 0), run.site.listener("mqtts", port)];
    let broker = run.standalone(json!({"listeners": listeners})).await?;
    let (server, duration) = (tls(run, Server { port, ..server(broker.mqtt()) })?, run.duration);
    // The handshakes must not delay the clients of the pairs.
    let handshakes = on_own_thread(async move || {
        let started = Instant::now();
        let connect = |number| {
            let client = clean(&server, format!("h{number}"));
            async move {
                sleep_until(started + Duration::from_millis(number)).await;
                if started.elapsed() < duration {
                    Peer::connect(&client).await?.disconnect().await;
                }
                Ok(())
            }
        };
        concurrently(duration.as_millis().try_into()?, 8, connect).await
    });
    Ok(tokio::try_join!(handshakes, pairs_p99(run, &broker))?.1)
}

/// The latency of one tenant while another one offers its quota, ten times its quota, and its quota again as a control.
pub(crate) async fn tenants(run: &Run) -> Result<Figures> {
    let [baseline, tenfold, control] =
        [tenant_p99(run, 1).await?, tenant_p99(run, 10).await?, tenant_p99(run, 1).await?];
    Ok(vec![
        ("p99 at the quota, µs", baseline),
        ("p99 at ten times the quota, µs", tenfold),
        ("p99 ratio at ten times the quota", tenfold / baseline),
        ("p99 ratio of the control", control / baseline),
    ])
}

async fn tenant_p99(run: &Run, quotas: u64) -> Result<f64> {
    const QUOTA: u64 = 5_000;
    const TURN: Duration = Duration::from_millis(10);
    let tenants = json!([{"name": "quiet"}, {"name": "loud", "quotas": {"publishesPerSecond": QUOTA}}]);
    let config =
        json!({"auth": {"storedUsers": true}, "sessions": {"queue": {"ageSecs": 60}}, "tenants": tenants});
    let (broker, users) =
        (run.standalone(single_threaded(config)).await?, ["quiet/0", "loud/0"].map(str::to_owned));
    import_users(run, &broker, &users, json!({})).await?;
    let [quiet, loud] = users.map(|user| with_login(&server(broker.mqtt()), &user, PASSWORD));
    let messages = Messages { qos: 0, payload_bytes: 100, ..Messages::to("t") };
    let inbox = Inbox::new(Order::Strict, messages.payload_bytes);
    let mut peer = subscriber(&clean(&quiet, "quiet"), "t", 0, (&inbox, 0)).await?;

    // One of ten publishers sends in each millisecond. The broker may drop the messages of this tenant.
    let offer =
        Messages { pace: Pace::Every(TURN), offset: TURN, batch: quotas * QUOTA / 1_000, ..messages.clone() };
    let reader = Peer::subscribe(&clean(&loud, "reader"), &["t".to_owned()], 0, |_| Ok(())).await?;
    let (_reader, mut publishers) = (listen([reader], &inbox), Publishers::connect(&[loud], 10).await?);
    let samples = Messages { pace: Pace::Every(Duration::from_micros(2_500)), count: 1_000, ..messages };
    let _stop = offer.stop.clone().drop_guard();
    tokio::select! {
        Err(error) = publishers.send(&offer) => return Err(error),
        published = peer.publish(&samples) => published?,
    };
    peer.receive(samples.count).await?;
    Ok(inbox.take_latencies().micros(99))
}
