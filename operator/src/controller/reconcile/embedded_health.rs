//! Reads the health issues of an embedded broker from its metrics, because it has no Lease. The state of backups and
//! the storage format are there too.

use crate::controller::plan::pods::BrokerPod;
use http_body_util::{BodyExt, Limited};
use reqwest::{Body, StatusCode};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use tidemill_contract::admin::trouble::Affected;
use tidemill_contract::ports;
use tidemill_crds::{MqttClusterStatus, StorageFormatStatus};
use tidemill_tls::ClientTls;
use tidemill_tls::http::{ProxyVariables, new_client};

const TIMEOUT: Duration = Duration::from_secs(2);
const RESPONSE_BYTES_MAX: usize = 8 << 20;

/// The affected components. `None` if a ready broker cannot be reached. Updates the storage format in `status`.
pub(super) async fn read(
    pods: &[BrokerPod<'_>],
    status: &mut MqttClusterStatus,
) -> Option<Vec<&'static str>> {
    let Some(ready) = pods.iter().find(|pod| pod.is_available() && address(pod).is_some()) else {
        return Some(Vec::new());
    };
    let metrics = read_metrics(Some(ready)).await?;
    let format = metrics.lines().find_map(|line| line.strip_prefix("tidemill_storage_format ")?.parse().ok());
    status.storage_format = format.map(StorageFormatStatus::new);
    Some(affected(&metrics))
}

fn address(pod: &BrokerPod<'_>) -> Option<IpAddr> {
    pod.pod.status.as_ref()?.pod_ip.as_ref()?.parse().ok()
}

pub(super) async fn read_metrics(pod: Option<&BrokerPod<'_>>) -> Option<String> {
    fetch((address(pod?)?, ports::ADMIN).into()).await
}

async fn fetch(address: SocketAddr) -> Option<String> {
    let url = format!("http://{address}/metrics");
    let tls = ClientTls { cas: Some(Vec::new()), identity: None, is_plaintext: true }.build().ok()?;
    let response = new_client(tls, ProxyVariables::Ignored).ok()?.get(url).timeout(TIMEOUT).send().await.ok();
    // A service mesh responds with its own error.
    let response = response.filter(|response| response.status() == StatusCode::OK)?;
    let body = Limited::new(Body::from(response), RESPONSE_BYTES_MAX).collect().await.ok()?;
    String::from_utf8(body.to_bytes().into()).ok()
}

fn affected(metrics: &str) -> Vec<&'static str> {
    let is_affected = |name: &&str| {
        let series = format!("tidemill_troubles{{affected=\"{name}\"}} ");
        metrics.lines().any(|line| line.strip_prefix(&series).is_some_and(|value| value != "0"))
    };
    Affected::NAMES.into_iter().map(|(_, name)| name).filter(is_affected).collect()
}

#[cfg(test)]
mod tests {
    use axum::http::StatusCode;

    #[tokio::test]
    async fn only_a_successful_response_has_metrics() {
        for (status, expected) in [(StatusCode::OK, Some("up 1")), (StatusCode::BAD_GATEWAY, None)] {
            let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
            let address = listener.local_addr().unwrap();
            let routes = axum::Router::new().route("/metrics", axum::routing::get((status, "up 1")));
            tokio::spawn(axum::serve(listener, routes).into_future());

            assert_eq!(super::fetch(address).await.as_deref(), expected);
        }
    }

    #[test]
    fn only_known_components_with_an_issue_are_returned() {
        let series = [("storage", 0), ("partitions", 2), ("other", 1)]
            .map(|(name, value)| format!("tidemill_troubles{{affected=\"{name}\"}} {value}\n"));
        assert_eq!(super::affected(&series.concat()), ["partitions"]);
    }
}
