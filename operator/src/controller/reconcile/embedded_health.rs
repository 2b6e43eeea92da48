//! Reads the health issues of an embedded broker from its metrics, because it has no Lease. The state of backups and
//! the storage format are there too.

use crate::controller::plan::pods::BrokerPod;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use tidemill_contract::admin::trouble::Affected;
use tidemill_contract::ports;
use tidemill_crds::{MqttClusterStatus, StorageFormatStatus};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

const TIMEOUT: Duration = Duration::from_secs(2);
const RESPONSE_BYTES_MAX: u64 = 8 << 20;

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
    let address = address(pod?)?;
    let metrics = tokio::time::timeout(TIMEOUT, fetch((address, ports::ADMIN).into())).await.ok()?.ok()?;
    // A service mesh responds with its own error.
    (metrics.split(' ').nth(1) == Some("200")).then_some(metrics)
}

async fn fetch(address: SocketAddr) -> std::io::Result<String> {
    let (mut socket, mut response) = (TcpStream::connect(address).await?, String::new());
    socket.write_all(format!("GET /metrics HTTP/1.0\r\nHost: {address}\r\n\r\n").as_bytes()).await?;
    socket.take(RESPONSE_BYTES_MAX).read_to_string(&mut response).await.map(|_| response)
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
    #[test]
    fn only_known_components_with_an_issue_are_returned() {
        let series = [("storage", 0), ("partitions", 2), ("other", 1)]
            .map(|(name, value)| format!("tidemill_troubles{{affected=\"{name}\"}} {value}\n"));
        assert_eq!(super::affected(&series.concat()), ["partitions"]);
    }
}
