//! `tidemill console`.

use crate::Context;
use crate::api::{Api, Path};
use crate::error::{Error, Exit, Result};
use crate::output::Output;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use serde_json::json;
use std::net::Ipv4Addr;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
const CONNECTIONS_MAX: usize = 100;

#[derive(Debug, clap::Args)]
#[command(
    after_help = "On Kubernetes, the command runs until Ctrl-C. The URL stays the same when a pod is replaced.

Examples:
  tidemill console
  kubectl tidemill console --port 9000"
)]
pub(crate) struct Args {
    /// Local port on 127.0.0.1, only on Kubernetes [default: a free port]
    #[arg(short, long)]
    port: Option<u16>,
}

pub(super) async fn run(args: Args, context: &Context) -> Result<()> {
    let (api, out) = (context.api().await?, &context.out);
    let is_forwarded = context.cluster().await?.is_some();
    if args.port.is_some() && !is_forwarded {
        return Err(Error::new(Exit::Usage, "--port applies only on Kubernetes")
            .remedy("Select a broker with --url."));
    }
    api.text(&Path::new("/")).await?;
    let print = |url: String| out.done(url.clone(), &json!({"url": url}));
    let url = api.endpoint().await?.url;
    if !is_forwarded {
        return print(url.into());
    }
    let port = args.port.unwrap_or(0);
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await.map_err(|error| {
        Error::new(Exit::Failed, format!("cannot listen on 127.0.0.1:{port}: {error}"))
            .remedy("Choose another --port, or omit it.")
    })?;
    print(format!("http://{}/", listener.local_addr()?))?;
    out.note("Forwarding to a broker pod. Press Ctrl-C to stop.");
    let target = watch::Sender::new(url.port());
    tokio::select! {
        result = relay(&listener, &target) => result,
        result = reconnect(api, out, &target) => result,
    }
}

/// Copies bytes unchanged, so the broker still checks the `Host` and `Origin` headers of the browser.
async fn relay(listener: &TcpListener, target: &watch::Sender<Option<u16>>) -> Result<()> {
    let copy = async |mut browser: TcpStream, port: Option<u16>| {
        let mut pod = TcpStream::connect((Ipv4Addr::LOCALHOST, port?)).await.ok()?;
        pod.set_nodelay(true).and(browser.set_nodelay(true)).ok()?;
        tokio::io::copy_bidirectional(&mut browser, &mut pod).await.ok()
    };
    let mut open = FuturesUnordered::new();
    loop {
        tokio::select! {
            accepted = listener.accept(), if open.len() < CONNECTIONS_MAX => match accepted {
                Ok((browser, _)) => open.push(copy(browser, *target.borrow())),
                Err(error) if error.kind() == std::io::ErrorKind::ConnectionAborted => {}
                Err(error) => return Err(error.into()),
            },
            Some(_) = open.next() => {}
        }
    }
}

/// Keeps `target` at the local port of a working port forward. kubectl detects a deleted pod only during a request.
async fn reconnect(api: &Api, out: &Output, target: &watch::Sender<Option<u16>>) -> Result<()> {
    loop {
        let pause = if target.borrow().is_some() { CHECK_INTERVAL } else { RETRY_INTERVAL };
        tokio::time::sleep(pause).await;
        let endpoint = async {
            api.get(&Path::new("/v1/status")).await?;
            api.endpoint().await
        }
        .await;
        let port = endpoint.as_ref().ok().and_then(|endpoint| endpoint.url.port());
        let has_changed = target.send_replace(port) != port;
        match endpoint {
            Err(error) if error.exit == Exit::Denied => return Err(error),
            Err(error) if has_changed => out.warn(&format!("{}; reconnecting", error.message)),
            Ok(_) if has_changed => out.note("Reconnected."),
            Ok(_) | Err(_) => {}
        }
    }
}
