//! The connection options, and the state that all commands share.

use crate::api::Api;
use crate::api::endpoint::{Endpoint, tls_config};
use crate::error::{Error, Exit, Result};
use crate::format::parse_duration;
use crate::interrupt::Interrupt;
use crate::kubernetes::{self, Cluster};
use crate::output::Output;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tidemill_contract::{names, ports, text};
use tokio::sync::OnceCell;

#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Connection")]
pub(crate) struct Connection {
    /// URL of the admin API [env: TIDEMILL_URL] [default: http://127.0.0.1:8080]
    #[arg(long, global = true, value_hint = clap::ValueHint::Url)]
    url: Option<String>,
    /// File with the admin token [env: TIDEMILL_TOKEN_FILE, or the token in TIDEMILL_TOKEN]
    #[arg(long, global = true, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// CA of the server certificate, in PEM format [env: TIDEMILL_CA_FILE]
    #[arg(long, global = true, value_name = "FILE")]
    ca_file: Option<PathBuf>,
    /// Client certificate, in PEM format [env: TIDEMILL_CERT_FILE]
    #[arg(long, global = true, value_name = "FILE")]
    cert_file: Option<PathBuf>,
    /// Private key of the client certificate [env: TIDEMILL_KEY_FILE]
    #[arg(long, global = true, value_name = "FILE")]
    key_file: Option<PathBuf>,
    /// Time limit of each request
    #[arg(long, global = true, value_name = "DURATION", default_value = "30s", value_parser = parse_duration)]
    timeout: Duration,
    #[command(flatten)]
    kubernetes: kubernetes::Selection,
}

impl Connection {
    fn token(&self) -> Result<Option<String>> {
        let token = match path_or_variable(&self.token_file, "TIDEMILL_TOKEN_FILE") {
            Some(path) => Some(read_secret("--token-file", &path, 16 << 10)?),
            None => variable("TIDEMILL_TOKEN"),
        };
        Ok(token.map(|token| token.trim().to_owned()))
    }

    fn endpoint(&self) -> Result<Endpoint> {
        let port = if variable(names::ENV_POD_UID).is_some() { kubernetes::ADMIN_PORT } else { ports::ADMIN };
        let url = self.url().unwrap_or_else(|| format!("http://127.0.0.1:{port}"));
        let endpoint = Endpoint::new(&url, || self.tls_config())?;
        if self.has_tls_options() && endpoint.url.scheme() != "https" {
            return Err(Error::new(
                Exit::Usage,
                "--ca-file, --cert-file and --key-file require an https URL",
            )
            .remedy("Set --url to the address in admin.tls.address, such as https://broker:8443."));
        }
        Ok(endpoint)
    }

    pub(crate) fn url(&self) -> Option<String> {
        self.url.clone().or_else(|| variable("TIDEMILL_URL"))
    }

    pub(crate) fn tls_config(&self) -> Result<Arc<rustls::ClientConfig>> {
        tls_config(
            path_or_variable(&self.ca_file, "TIDEMILL_CA_FILE").as_deref(),
            path_or_variable(&self.cert_file, "TIDEMILL_CERT_FILE").as_deref(),
            path_or_variable(&self.key_file, "TIDEMILL_KEY_FILE").as_deref(),
        )
    }

    pub(crate) fn has_tls_options(&self) -> bool {
        self.ca_file.is_some() || self.cert_file.is_some() || self.key_file.is_some()
    }
}

pub(crate) struct Context {
    pub(crate) out: Output,
    pub(crate) interrupt: Interrupt,
    pub(crate) connection: Connection,
    cluster: OnceCell<Arc<Cluster>>,
    api: OnceCell<Api>,
}

impl Context {
    pub(crate) fn new(connection: Connection, out: Output, interrupt: Interrupt) -> Self {
        Self { out, interrupt, connection, cluster: OnceCell::new(), api: OnceCell::new() }
    }

    /// `None` if the command does not use Kubernetes.
    pub(crate) async fn cluster(&self) -> Result<Option<&Arc<Cluster>>> {
        let Connection { url, kubernetes, timeout, .. } = &self.connection;
        if url.is_some() && kubernetes.is_given() {
            return Err(Error::new(Exit::Usage, "--url cannot be combined with Kubernetes options")
                .remedy("Remove --url to connect through kubectl."));
        }
        if url.is_some() || !(kubernetes.is_given() || crate::args::is_plugin()) {
            return Ok(None);
        }
        if self.connection.has_tls_options() || self.connection.token_file.is_some() {
            return Err(Error::new(
                Exit::Usage,
                "a connection through kubectl uses only the credentials in the kubeconfig",
            )
            .remedy("Remove the token and certificate options, or add --url."));
        }
        let find = async || Box::pin(Cluster::find(kubernetes, *timeout)).await.map(Arc::new);
        self.cluster.get_or_try_init(find).await.map(Some)
    }

    pub(crate) async fn api(&self) -> Result<&Api> {
        let connection = &self.connection;
        let cluster = self.cluster().await?;
        let create = async || match cluster {
            Some(cluster) => Ok(Api::in_cluster(Arc::clone(cluster), connection.timeout)),
            None => Api::at(connection.endpoint()?, connection.token()?, connection.timeout),
        };
        self.api.get_or_try_init(create).await
    }
}

/// An empty variable counts as unset.
pub(crate) fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

fn path_or_variable(path: &Option<PathBuf>, name: &str) -> Option<PathBuf> {
    path.clone().or_else(|| variable(name).map(PathBuf::from))
}

/// Like [`read_file`], for a password or a token.
pub(crate) fn read_secret(option: &str, path: &Path, bytes_max: u64) -> Result<String> {
    text::decode_strict(&read_file(option, path, bytes_max)?)
        .map_err(|error| Error::file(option, path, error))
}

/// Reads the file that `option` names. `-` is the standard input.
pub(crate) fn read_file(option: &str, path: &Path, bytes_max: u64) -> Result<Vec<u8>> {
    let mut content = Vec::new();
    let read = if path == Path::new("-") {
        std::io::stdin().take(bytes_max + 1).read_to_end(&mut content)
    } else {
        std::fs::File::open(path).and_then(|file| file.take(bytes_max + 1).read_to_end(&mut content))
    };
    if read.map_err(|error| Error::file(option, path, error))? as u64 > bytes_max {
        return Err(Error::file(
            option,
            path,
            format!("it is larger than {}", crate::format::bytes(bytes_max)),
        ));
    }
    Ok(content)
}
