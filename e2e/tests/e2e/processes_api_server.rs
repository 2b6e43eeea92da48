//! The Kubernetes API away: nothing happens to the traffic.

use std::time::{Duration, Instant};
use tidemill_contract::config::Membership;
use tidemill_e2e::door::Door;
use tidemill_e2e::environment::kafka;
use tidemill_e2e::processes::{Processes, Surroundings};
use tidemill_e2e::raw_client::RawClient;

/// Long enough for an API server to be restarted, or replaced.
const AWAY: Duration = Duration::from_secs(20);
/// A broker that could not renew its lease after that would have stopped by then.
const AFTERWARDS: Duration = Duration::from_secs(8);

#[tokio::test(flavor = "multi_thread")]
async fn no_client_notices_that_the_kubernetes_api_is_away_for_20_s() {
    let folder = tempfile::tempdir().unwrap();
    let mut door = Door::open(folder.path()).await.unwrap();
    let surroundings = Surroundings {
        kafkas: vec![kafka().unwrap(); 3],
        kubeconfig: door.kubeconfig.clone(),
        membership: Membership::default(),
    };
    let cluster = Processes::start_in(&format!("api-{}", std::process::id()), surroundings).await.unwrap();
    // A group that is on its way to another broker would wait for the API.
    cluster.wait_for_balance().await.unwrap();
    let mut clients = Vec::new();
    for (number, endpoint) in cluster.endpoints().iter().enumerate() {
        let (mut client, _) =
            RawClient::connect(endpoint, 5, &format!("client-{number}"), false).await.unwrap();
        client.subscribe("news", 1).await.unwrap();
        clients.push(client);
    }

    door.close().await;
    // A connection that had been closed would fail here.
    pass_messages_for(AWAY, &mut clients).await;
    door.reopen().await.unwrap();
    pass_messages_for(AFTERWARDS, &mut clients).await;
}

/// Each client publishes in turn, and all get it.
async fn pass_messages_for(duration: Duration, clients: &mut [RawClient]) {
    let since = Instant::now();
    for publisher in (0..clients.len()).cycle() {
        clients[publisher].publish("news", b"still here", 1, false).await.unwrap();
        for client in &mut *clients {
            assert_eq!(client.next_delivery().await.unwrap().payload, b"still here"[..]);
        }
        if since.elapsed() >= duration {
            return;
        }
    }
}
