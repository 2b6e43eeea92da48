//! Each type of finding.

use super::*;
use tidemill_core::packet::ReasonCode;

in_both_worlds!(only_repeated_takeovers_and_failures_are_findings, backlogs_and_unused_topics_are_findings);

async fn only_repeated_takeovers_and_failures_are_findings() {
    let world = World::start().await;
    for _ in 0..12 {
        let mut client = Client::connect(world.address(), Version::V5, "drained").await;
        let registered = world.all().iter().find_map(|running| running.data_path().registry.find("drained"));
        registered.unwrap().mailbox.drain(ReasonCode::SERVER_SHUTTING_DOWN);
        assert_eq!(client.disconnect_reason().await, 0x8B);
    }
    let mut clients = Vec::new();
    for client_id in ["ordinary"; 2].into_iter().chain(["twin"; 4]) {
        clients.push(Client::connect(world.address(), Version::V5, client_id).await);
    }
    for _ in 0..10 {
        let mut client = Client::connect(world.address(), Version::V5, "loop").await;
        client.finish().await;
        assert_eq!(client.receive_or_end().await, None);
    }

    let findings = &world.get("/v1/findings").await["findings"];

    assert_eq!(column(findings, "subject"), ["twin", "loop"]);
    assert_fields(&findings[0], json!({"kind": "duplicateClientId", "count": 3}));
    assert_fields(&findings[1], json!({"kind": "reconnectLoop", "count": 10}));
    assert_eq!(findings[0]["brokers"].as_array().unwrap().len(), world.all().len());
    assert!(findings[1]["evidence"].to_string().contains("127.0.0.1: the connection closed without"));
}

async fn backlogs_and_unused_topics_are_findings() {
    let world = World::start().await;
    let mut clients = Vec::new();
    for (request, filter) in [
        (slow("clean", 0), "t"),
        (slow("stored", 60), "t"),
        (slow("member", 60), "$share/g/t"),
        (slow("small", 60), "u"),
    ] {
        clients.push(world.reader(request, filter).await);
    }
    for (topic, count) in [("t", 121), ("u", 5), ("T", 2), ("T", 3)] {
        publish_many(&world, topic, b"x", count).await;
    }

    let is_complete = |document: &Value| (0..3).all(|index| document["findings"][index]["count"] == 120);
    let findings = &world.get_until("/v1/findings", is_complete).await["findings"];

    assert_eq!(
        column(findings, "kind"),
        ["slowSubscriber", "sessionBacklog", "groupBacklog", "noSubscribers"]
    );
    assert_eq!(column(findings, "subject"), ["clean", "stored", "$share/g/t", "T"]);
    assert_eq!(findings[3]["count"], 5);
}
