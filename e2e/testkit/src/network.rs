//! Certificates, and a network that can be cut and stalled.

use parking_lot::Mutex;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, ExtendedKeyUsagePurpose, IsCa, KeyPair};
use std::path::Path;
use std::sync::Arc;
use tidemill_contract::config::PeerTls as PeerTlsFiles;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

/// A certificate authority.
pub struct Authority(CertifiedIssuer<'static, KeyPair>);

impl Authority {
    #[expect(clippy::new_without_default, reason = "each call generates another key")]
    pub fn new() -> Self {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Self(CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap())
    }

    /// Writes the three files of `name` into `directory`.
    pub fn issue(&self, directory: &Path, name: &str) -> PeerTlsFiles {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(vec![name.to_owned()]).unwrap();
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let certificate = params.signed_by(&key, &self.0).unwrap();
        let files = PeerTlsFiles {
            ca_file: directory.join("ca.crt"),
            certificate_file: directory.join("tls.crt"),
            key_file: directory.join("tls.key"),
        };
        std::fs::write(&files.ca_file, self.0.pem()).unwrap();
        std::fs::write(&files.certificate_file, certificate.pem()).unwrap();
        std::fs::write(&files.key_file, key.serialize_pem()).unwrap();
        files
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Wire {
    Open,
    /// Existing connections are closed, and new ones are closed at once.
    Cut,
    /// The proxy stops reading what the dialing broker sends on the data lane of the current link and on new
    /// connections. What the other broker sent when the link came up still arrives.
    DataStalled,
    /// The proxy forwards nothing, and the connections stay open.
    Stalled,
}

/// A proxy in front of one broker.
pub struct Proxy {
    pub address: String,
    wire: watch::Sender<Wire>,
    /// Connections by number, and the first of those that [`Wire::DataStalled`] stalls.
    connections: Arc<Mutex<Connections>>,
    _tasks: Arc<Mutex<JoinSet<()>>>,
}

impl Proxy {
    pub async fn to(target: String) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let wire = watch::Sender::new(Wire::Open);
        let tasks = Arc::new(Mutex::new(JoinSet::new()));
        let connections = Arc::new(Mutex::new(Connections::default()));
        let (state, within, known) = (wire.subscribe(), Arc::clone(&tasks), Arc::clone(&connections));
        tasks.lock().spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                if *state.borrow() == Wire::Cut {
                    continue;
                }
                known.lock().last += 1;
                let number = known.lock().last;
                let (known, target, state) = (Arc::clone(&known), target.clone(), state.clone());
                within.lock().spawn(pass(socket, target, state, (number, known)));
            }
        });
        Self { address, wire, connections, _tasks: tasks }
    }

    pub fn set(&self, wire: Wire) {
        if wire == Wire::DataStalled {
            // A link opens its control lane first, so the newest connection is the data lane.
            let mut connections = self.connections.lock();
            connections.stalled_from = connections.last;
        }
        self.wire.send_replace(wire);
    }
}

#[derive(Default)]
struct Connections {
    last: u64,
    stalled_from: u64,
}

async fn pass(
    client: TcpStream,
    target: String,
    state: watch::Receiver<Wire>,
    (number, connections): (u64, Arc<Mutex<Connections>>),
) {
    let Ok(server) = TcpStream::connect(target).await else { return };
    [&client, &server].iter().for_each(|socket| drop(socket.set_nodelay(true)));
    let (client_in, client_out) = client.into_split();
    let (server_in, server_out) = server.into_split();
    let one_way = |mut from: tokio::net::tcp::OwnedReadHalf,
                   mut to: tokio::net::tcp::OwnedWriteHalf,
                   mut state: watch::Receiver<Wire>,
                   stalls: Option<Arc<Mutex<Connections>>>| async move {
        let mut buffer = vec![0; 64 * 1024];
        let is_concerned =
            || stalls.as_ref().is_some_and(|connections| number >= connections.lock().stalled_from);
        loop {
            let count = tokio::select! {
                read = from.read(&mut buffer) => read.unwrap_or(0),
                _ = state.wait_for(|wire| *wire == Wire::Cut) => return,
            };
            // Asked after the read, so that nothing passes that was sent after a change.
            let wire = state
                .wait_for(|wire| *wire != Wire::Stalled && (*wire != Wire::DataStalled || !is_concerned()))
                .await
                .map_or(Wire::Cut, |wire| *wire);
            if count == 0 || wire == Wire::Cut || to.write_all(&buffer[..count]).await.is_err() {
                return;
            }
        }
    };
    tokio::select! {
        () = one_way(client_in, server_out, state.clone(), Some(connections)) => {}
        () = one_way(server_in, client_out, state, None) => {}
    }
}
