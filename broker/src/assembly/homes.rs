//! Runs the streams and the bridge tasks of the partition groups that this broker owns.

use super::DataPath;
use futures::future::BoxFuture;
use std::sync::Arc;
use tidemill_bridges::Host;
use tidemill_cluster::node::ClusterNode;
use tidemill_cluster_api::Coordination;
use tidemill_contract::bridges::CLIENT_ID_PREFIX;
use tidemill_owner::parts::OwnerParts;
use tidemill_owner::stream_state::Home;
use tidemill_streams::owner::StreamOwner;
use tidemill_streams::service::Owners;
use tokio::sync::mpsc;

/// The future runs until it is dropped.
pub(super) fn serve(
    data_path: &DataPath,
    topic_prefix: Option<String>,
    parts: &OwnerParts,
    mut opened: mpsc::Receiver<Home>,
    node: &ClusterNode,
    coordination: &Arc<dyn Coordination>,
) -> BoxFuture<'static, ()> {
    let ((to_streams, of_streams), (to_bridges, of_bridges)) = (mpsc::channel(1), mpsc::channel(1));
    let distributing = async move {
        while let Some(mut home) = opened.recv().await {
            drop(to_bridges.send(home.split_off(CLIENT_ID_PREFIX)).await);
            drop(to_streams.send(home).await);
        }
    };
    let (buffer_sender, reading) =
        data_path.bridges.connect(bridge_host(data_path, topic_prefix), of_bridges);
    let (monitor, definitions) = data_path.streams.for_owner();
    let local = StreamOwner::new(parts.clone(), monitor, definitions, buffer_sender);
    let owning = Arc::clone(&local).run(of_streams);
    let following = data_path.streams.connect(Owners {
        local,
        peers: Arc::clone(node.requests()) as _,
        coordination: Arc::clone(coordination),
        partitioning: parts.partitioning,
        runtime: tokio::runtime::Handle::current(),
    });
    Box::pin(async {
        tokio::join!(distributing, owning, following, reading);
    })
}

fn bridge_host(data_path: &DataPath, topic_prefix: Option<String>) -> Host {
    let config = Arc::clone(&data_path.config.subscribe().borrow());
    Host {
        router: Arc::clone(&data_path.router),
        validity: Arc::clone(&data_path.validity),
        partitioning: data_path.partitioning,
        prefix: topic_prefix.unwrap_or_else(|| config.cluster.0.clone()),
        member: config.member.clone(),
        packet_bytes_max: config.maximum_packet_bytes() as usize,
    }
}
