//! Finds the MQTT listeners of a benchmark.

use crate::Context;
use crate::context::{read_secret, variable};
use crate::error::{Error, Exit, Result};
use crate::kubernetes::kubectl::Forward;
use crate::kubernetes::{Cluster, elements};
use std::path::{Path, PathBuf};
use tidemill_load::client::Server;
use url::Url;

const FORWARDS_MAX: usize = 16;
const FIELD_BYTES_MAX: usize = 65_535;

#[derive(Debug, clap::Args)]
pub(super) struct Servers {
    /// MQTT listeners, as mqtt://HOST:PORT or mqtts://HOST:PORT [default: mqtt://127.0.0.1:1883, or the broker pods]
    #[arg(value_name = "ADDRESS")]
    addresses: Vec<String>,
    /// MQTT user name
    #[arg(long, short)]
    username: Option<String>,
    /// File with the MQTT password [env: the password in TIDEMILL_MQTT_PASSWORD]
    #[arg(long, value_name = "FILE", requires = "username")]
    password_file: Option<PathBuf>,
}

impl Servers {
    /// Returns at least one server. The servers are reachable while the port forwards exist.
    pub(super) async fn resolve(&self, context: &Context) -> Result<(Vec<Server>, Vec<Forward>)> {
        let (mut addresses, mut forwards) = (self.addresses.clone(), Vec::new());
        if addresses.is_empty() {
            if let Some(cluster) = context.cluster().await? {
                context
                    .out
                    .note("Port forwarding limits the rate and adds latency. Pass an address to avoid it.");
                forwards = forward(cluster).await?;
                addresses.extend(forwards.iter().map(|forward| forward.address.to_string()));
            } else if context.connection.url().is_none() {
                addresses.push("127.0.0.1".to_owned());
            }
        }
        if addresses.is_empty() {
            return Err(invalid("bench needs the address of an MQTT listener"));
        }
        let login = self.login()?;
        let server = |address: &String| Ok(Server { login: login.clone(), ..parse(address, context)? });
        Ok((addresses.iter().map(server).collect::<Result<_>>()?, forwards))
    }

    fn login(&self) -> Result<Option<(String, String)>> {
        let Some(user) = &self.username else { return Ok(None) };
        let password = match &self.password_file {
            Some(path) => read_password(path)?,
            None => variable("TIDEMILL_MQTT_PASSWORD").unwrap_or_default(),
        };
        if user.len().max(password.len()) > FIELD_BYTES_MAX {
            return Err(Error::new(Exit::Usage, "the user name or the password exceeds 65535 bytes"));
        }
        Ok(Some((user.clone(), password.trim_end_matches(['\r', '\n']).to_owned())))
    }
}

/// The first line that is not blank. Its spaces are part of the password.
fn read_password(path: &Path) -> Result<String> {
    let text = read_secret("--password-file", path, FIELD_BYTES_MAX as u64)?;
    let line = text.lines().find(|line| !line.trim().is_empty());
    line.map(str::to_owned).ok_or_else(|| Error::file("--password-file", path, "it is empty"))
}

/// Forwards the first plain MQTT listener of each pod. The result is empty without such a listener.
async fn forward(cluster: &Cluster) -> Result<Vec<Forward>> {
    let listeners = elements(&cluster.resource["spec"]["listeners"]);
    let plain =
        listeners.iter().find(|listener| listener["protocol"].as_str().is_none_or(|name| name == "mqtt"));
    let port =
        if listeners.is_empty() { Some(1883) } else { plain.and_then(|listener| listener["port"].as_u64()) };
    let mut forwards = Vec::new();
    if let Some(port) = port.and_then(|port| u16::try_from(port).ok()) {
        for pod in cluster.pods().await?.iter().take(FORWARDS_MAX) {
            forwards.push(cluster.forward(pod, port).await?);
        }
    }
    Ok(forwards)
}

/// Errors do not repeat the address, because it can contain a password.
fn parse(address: &str, context: &Context) -> Result<Server> {
    let url = Url::parse(&format!("{}{address}", if address.contains("://") { "" } else { "mqtt://" }));
    let url = url.map_err(|error| invalid(&format!("invalid address: {error}")))?;
    if url.authority().contains('@') {
        return Err(
            invalid("the address must not contain credentials").remedy("Use --username and --password-file.")
        );
    }
    let (tls, port) = match url.scheme() {
        "mqtt" | "tcp" if context.connection.has_tls_options() => {
            return Err(invalid("TLS options require an mqtts address"));
        }
        "mqtt" | "tcp" => (None, 1883),
        "mqtts" | "ssl" => (Some(context.connection.tls_config()?), 8883),
        _ => return Err(invalid("the scheme of the address must be mqtt or mqtts")),
    };
    let host =
        url.host_str().ok_or_else(|| invalid("the address has no host"))?.trim_matches(['[', ']']).to_owned();
    Ok(Server { host, port: url.port().unwrap_or(port), tls, ..Server::default() })
}

fn invalid(message: &str) -> Error {
    Error::new(Exit::Usage, message).remedy("Example: tidemill bench mqtts://broker.example.com:8883")
}
