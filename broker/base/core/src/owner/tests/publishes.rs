//! QoS 2 publishes whose connection ends without an outcome.

use super::request;
use super::stage::Stage;
use crate::attach::{
    AttachRequest, Attachment, ExactlyOnceRequest, OwnerError, OwnerReply, SessionLifetime, WillOutcome,
};
use crate::owner::effect::Effect;
use crate::packet::PacketId;
use crate::session::in_flight::{Found, IncomingPublish};

pub(super) fn persistent() -> AttachRequest {
    AttachRequest {
        clean_start: false,
        lifetime: SessionLifetime::Persistent { expiry_secs: 600 },
        ..request()
    }
}

fn nothing(client: &Attachment) -> ExactlyOnceRequest {
    ExactlyOnceRequest {
        deliveries: Vec::new(),
        client_id: "c".into(),
        connection: client.first,
        begin: [].into(),
        again: [].into(),
        settled: vec![],
        releases: vec![],
    }
}

/// With attempt 1 under way.
fn publishing() -> (Stage, Attachment) {
    let mut stage = Stage::in_cluster();
    let (client, _) = stage.attach(&persistent());
    stage
        .ask(ExactlyOnceRequest { begin: [(PacketId::MIN, 1)].into(), ..nothing(&client) })
        .unwrap()
        .unwrap();
    (stage, client)
}

fn repeat(stage: &mut Stage, client: &Attachment, attempt_id: u128) -> Result<IncomingPublish, OwnerError> {
    let reply = stage
        .ask(ExactlyOnceRequest { again: [(PacketId::MIN, attempt_id)].into(), ..nothing(client) })
        .unwrap()?;
    let OwnerReply::Repeats(repeats) = reply else { panic!("{reply:?}") };
    Ok(repeats[&PacketId::MIN])
}

fn searched(stage: &mut Stage) -> Vec<u128> {
    stage.take(
        |effect| {
            if let Effect::Search { attempts, .. } = effect { Some(attempts[0].attempt_id) } else { None }
        },
    )
}

#[test]
fn each_repeat_waits_for_the_search_and_leaves_out_what_all_former_attempts_have_reached() {
    let (mut stage, _) = publishing();

    for (attempt_id, partitions, all) in [(1, 0b01, 0b01), (2, 0b10, 0b11)] {
        stage.lose_host();
        stage.change_owner();
        assert_eq!(searched(&mut stage), [attempt_id; 2], "by both owners");
        let (client, _) = stage.attach(&persistent());
        assert_eq!(repeat(&mut stage, &client, attempt_id + 1), Err(OwnerError::Unavailable));
        stage.owner.handle_searched(
            &"c".into(),
            &[(attempt_id, Found { partitions, is_retained: false })].into(),
            stage.now,
        );

        let next = repeat(&mut stage, &client, attempt_id + 1).unwrap();
        assert_eq!((next.unique_id, next.attempt_id, next.found.partitions), (1, attempt_id + 1, all));
    }
}

#[test]
fn a_new_owner_fences_nothing_of_a_host_that_lives() {
    let (mut stage, client) = publishing();

    stage.change_owner();
    stage.pass(60);
    stage.owner.handle_living(|_| true);

    assert_eq!(searched(&mut stage), []);
    assert_eq!(
        stage.ask(nothing(&client)),
        Some(Err(OwnerError::Unavailable)),
        "its connection is not given up"
    );
    stage.lose_host();
    assert_eq!(searched(&mut stage), [1]);
}

#[test]
fn an_attempt_is_fenced_only_when_it_is_stored_as_abandoned() {
    let (mut stage, client) = publishing();
    stage.stores = false;

    stage.end(&client, WillOutcome::Absent);

    assert_eq!(searched(&mut stage), []);
    stage.stores = true;
    assert_eq!(searched(&mut stage), [1]);
}
