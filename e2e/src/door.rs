//! A way to the Kubernetes API that a test can close, as if its server were restarting.

use crate::environment::kubeconfig;
use anyhow::{Context, Result};
use kube::config::Kubeconfig;
use std::path::{Path, PathBuf};
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

/// Passes connections on while it is open. Closed, it ends them, and new ones are refused.
pub struct Door {
    /// A kubeconfig that leads through the door.
    pub kubeconfig: PathBuf,
    target: String,
    port: u16,
    serving: JoinSet<()>,
}

impl Door {
    /// Opens a door to the API server of the tests. Its kubeconfig is written into `folder`.
    ///
    /// # Errors
    ///
    /// When there is no API server.
    pub async fn open(folder: &Path) -> Result<Self> {
        let mut config = Kubeconfig::read_from(kubeconfig()?)?;
        let cluster = config.clusters.first_mut().and_then(|named| named.cluster.as_mut());
        let cluster = cluster.context("a kubeconfig names a cluster")?;
        let server = cluster.server.as_deref().context("a cluster has a server")?;
        let target =
            server.strip_prefix("https://").context("a server with TLS")?.trim_end_matches('/').to_owned();
        let (host, _) = target.rsplit_once(':').context("a server with a port")?;
        let listener = TcpListener::bind(("127.0.0.1", crate::broker::free_port()?)).await?;
        let port = listener.local_addr()?.port();
        cluster.server = Some(format!("https://127.0.0.1:{port}"));
        cluster.tls_server_name = Some(host.to_owned());
        let file = folder.join("kubeconfig.yaml");
        std::fs::write(&file, serde_json::to_string(&config)?)?;
        let mut door = Self { kubeconfig: file, target, port, serving: JoinSet::new() };
        door.serve(listener);
        Ok(door)
    }

    fn serve(&mut self, listener: TcpListener) {
        let target = self.target.clone();
        self.serving.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((mut client, _)) = listener.accept().await {
                let target = target.clone();
                connections.spawn(async move {
                    let mut server = TcpStream::connect(target).await?;
                    copy_bidirectional(&mut client, &mut server).await
                });
                while connections.try_join_next().is_some() {}
            }
        });
    }

    pub async fn close(&mut self) {
        self.serving.shutdown().await;
    }

    /// # Errors
    ///
    /// When something else has taken the port.
    pub async fn reopen(&mut self) -> Result<()> {
        let listener = TcpListener::bind(("127.0.0.1", self.port)).await?;
        self.serve(listener);
        Ok(())
    }
}
