//! A proxy for a single Kafka broker that presents one topic under a fixed name and ID.
//!
//! The stored positions of an inbound route apply only to the name and the ID of their topic. Kafka assigns a random ID
//! to each new topic. With this proxy, a test does not have to edit the stored positions.

use base64::prelude::{BASE64_STANDARD_NO_PAD, Engine};
use std::io;
use std::net::SocketAddr;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

pub(super) const TOPIC: &str = "commands-of-the-released-bridge";
const TOPIC_ID: &[u8; 16] = b"released-topicid";

/// Bytes in a frame, and their replacement of the same length.
type Replacement = (Vec<u8>, Vec<u8>);

pub(super) struct KafkaProxy {
    pub(super) address: SocketAddr,
    task: JoinSet<()>,
}

impl KafkaProxy {
    /// The name `topic` must be as long as [`TOPIC`], and the IP address of `kafka` as long as `127.0.0.1`.
    pub(super) async fn open(kafka: SocketAddr, topic: &str, topic_id: &str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let id = BASE64_STANDARD_NO_PAD.decode(topic_id.replace('-', "+").replace('_', "/")).unwrap();
        let in_responses: [Replacement; 3] =
            [(topic.into(), TOPIC.into()), (id, TOPIC_ID.into()), (advertised(kafka), advertised(address))];
        assert!(
            in_responses.iter().all(|(old, new)| old.len() == new.len()),
            "{kafka} or {topic} has another length"
        );
        let mut task = JoinSet::new();
        task.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((client, _)) = listener.accept().await {
                connections.spawn(serve(client, kafka, in_responses.clone()));
            }
        });
        Self { address, task }
    }

    /// Closes the listener and all connections.
    pub(super) async fn close(&mut self) {
        self.task.shutdown().await;
    }
}

/// The host and the port of a broker in a Kafka response.
fn advertised(address: SocketAddr) -> Vec<u8> {
    [address.ip().to_string().as_bytes(), &u32::from(address.port()).to_be_bytes()].concat()
}

async fn serve(mut client: TcpStream, kafka: SocketAddr, in_responses: [Replacement; 3]) -> io::Result<()> {
    let mut server = TcpStream::connect(kafka).await?;
    let in_requests = in_responses.clone().map(|(real, presented)| (presented, real));
    let ((from_client, to_client), (from_server, to_server)) = (client.split(), server.split());
    tokio::select! {
        result = forward(from_client, to_server, &in_requests) => result,
        result = forward(from_server, to_client, &in_responses) => result,
    }
}

async fn forward(
    mut from: ReadHalf<'_>,
    mut to: WriteHalf<'_>,
    replacements: &[Replacement],
) -> io::Result<()> {
    loop {
        let length = from.read_u32().await?;
        let mut frame = length.to_be_bytes().to_vec();
        (&mut from).take(length.into()).read_to_end(&mut frame).await?;
        for (old, new) in replacements {
            while let Some(start) = frame.windows(old.len()).position(|window| window == old) {
                frame[start..start + old.len()].copy_from_slice(new);
            }
        }
        to.write_all(&frame).await?;
    }
}
