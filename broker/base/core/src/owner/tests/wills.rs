//! Wills over changes of owner and host.

use super::request;
use super::stage::{Stage, end_of};
use crate::attach::{
    AttachRequest, HostAttachments, OwnerError, OwnerReply, OwnerRequest, ReceiverId, SessionLifetime,
    WillOutcome,
};
use crate::member::MemberId;
use crate::owner::effect::Effect;
use crate::owner::wills::{DueWill, WillPublished};
use crate::packet::{QoS, Will};
use crate::session::in_flight::Found;
use crate::topic::TopicName;

const HOUR: u64 = 3_600;

fn clean(qos: QoS) -> AttachRequest {
    let will = Will {
        topic: TopicName::parse("w").unwrap(),
        payload: "gone".into(),
        qos,
        retain: false,
        delay_secs: 60,
        author: None,
        properties: None,
    };
    AttachRequest { will: Some(Box::new(will)), ..request() }
}

/// Its will has a delay of 60 s.
fn persistent() -> AttachRequest {
    AttachRequest {
        clean_start: false,
        lifetime: SessionLifetime::Persistent { expiry_secs: 600 },
        ..clean(QoS::AtLeastOnce)
    }
}

fn begun(stage: &mut Stage) -> Vec<DueWill> {
    stage.take(|effect| if let Effect::PublishWill(will) = effect { Some(*will) } else { None })
}

/// How many wills are published within each of these times, one after the other.
fn published<const N: usize>(stage: &mut Stage, times_secs: [u64; N]) -> [usize; N] {
    times_secs.map(|secs| {
        stage.pass(secs);
        let wills = begun(stage);
        wills
            .iter()
            .for_each(|will| stage.owner.handle_will_published(&will.of, WillPublished::Over, stage.now));
        stage.settle();
        wills.len()
    })
}

#[test]
fn a_connected_client_keeps_its_will_however_often_the_group_moves_and_however_late_its_host_speaks() {
    let mut stage = Stage::in_cluster();
    let (mut client, _) = stage.attach(&clean(QoS::AtLeastOnce));
    stage.silent = vec![MemberId::new("host")];

    for late_secs in [0, 3, HOUR] {
        stage.change_owner();
        stage.pass(late_secs);
        stage.reattach(&mut client);
        assert_eq!(published(&mut stage, [HOUR]), [0], "{late_secs} s late");
    }

    stage.end(&client, WillOutcome::Due);
    assert_eq!(published(&mut stage, [0]), [1]);
}

#[test]
fn a_client_that_is_back_in_time_has_called_its_will_off_for_every_later_owner() {
    for (request, end) in
        [(clean(QoS::AtMostOnce), WillOutcome::DueUnlessBack), (persistent(), WillOutcome::Due)]
    {
        let mut stage = Stage::in_cluster();
        let (client, _) = stage.attach(&request);
        stage.end(&client, end);
        stage.pass(29);

        stage.attach(&AttachRequest { will: None, ..request });
        stage.change_owner();

        assert_eq!(published(&mut stage, [HOUR]), [0]);
    }
}

#[test]
fn the_will_of_a_dead_host_is_published_once_whether_the_owner_dies_with_it_or_not() {
    for (request, secs) in [(clean(QoS::AtMostOnce), 30), (persistent(), 60)] {
        for death in [Stage::lose_host, Stage::change_owner] {
            let mut stage = Stage::in_cluster();
            stage.attach(&request);

            death(&mut stage);

            assert_eq!(published(&mut stage, [secs - 1, 1]), [0, 1]);
            stage.change_owner();
            assert_eq!(published(&mut stage, [HOUR]), [0]);
        }
    }
}

#[test]
fn a_disconnect_that_the_owner_has_missed_is_repeated_until_the_next_one_has_stored_it() {
    let mut stage = Stage::in_cluster();
    let (client, _) = stage.attach(&persistent());
    let ends = OwnerRequest::Ends(vec![end_of(&client, WillOutcome::Over)]);

    stage.crash();
    assert_eq!(stage.ask(ends.clone()), Some(Err(OwnerError::Unavailable)));
    stage.load();
    assert_eq!(stage.ask(ends), Some(Ok(OwnerReply::Stored)));

    assert_eq!(published(&mut stage, [HOUR]), [0]);
}

#[test]
fn a_disconnect_while_the_state_loads_counts_for_the_stored_will() {
    let mut stage = Stage::in_cluster();
    let (mut client, _) = stage.attach(&clean(QoS::AtLeastOnce));

    stage.crash();
    stage.reattach(&mut client);
    stage.end(&client, WillOutcome::Over);
    stage.load();

    assert_eq!((published(&mut stage, [HOUR]), stage.state.len()), ([0], 1));
}

#[test]
fn a_client_is_let_in_when_its_will_is_in_the_log_also_if_the_owner_dies_meanwhile() {
    let mut stage = Stage::in_cluster();
    let (client, _) = stage.attach(&clean(QoS::AtLeastOnce));
    stage.end(&client, WillOutcome::Due);
    let first = begun(&mut stage)[0].attempt.unwrap();
    assert_eq!(stage.ask(request()), None);

    stage.change_owner();
    assert_eq!(stage.ask(request()), None);
    let searched =
        stage.take(|effect| if let Effect::Search { attempts, .. } = effect { Some(attempts) } else { None });
    assert_eq!(searched, [[first]]);
    let found = Found { partitions: 1, is_retained: false };
    stage.owner.handle_searched(&"c".into(), &[(first.attempt_id, found)].into(), stage.now);

    let DueWill { of, attempt: Some(second), .. } = begun(&mut stage).remove(0) else { panic!("no attempt") };
    assert_eq!((second.unique_id, second.found, stage.answers.len()), (first.unique_id, found, 0));
    assert_ne!(second.attempt_id, first.attempt_id);
    stage.owner.handle_will_published(&of, WillPublished::Over, stage.now);
    stage.settle();
    assert!(matches!(stage.answers[..], [Ok(OwnerReply::Attached(_))]));
}

#[test]
fn while_nothing_can_be_stored_a_clean_client_is_let_in_and_its_will_never_follows() {
    let mut stage = Stage::in_cluster();
    let (client, _) = stage.attach(&clean(QoS::AtLeastOnce));
    stage.stores = false;
    stage.end(&client, WillOutcome::Due);

    assert_eq!(stage.ask(request()), None);
    stage.pass(2);

    assert!(matches!(stage.answers[..], [Ok(OwnerReply::Attached(_))]));
    stage.stores = true;
    assert_eq!(published(&mut stage, [HOUR]), [0]);
}

#[test]
fn a_delay_goes_on_with_the_next_owner_which_in_a_cluster_gives_the_client_30_s() {
    for (has_peers, left_secs) in [(false, 10), (true, 30)] {
        let mut stage = Stage::new(has_peers);
        let (client, _) = stage.attach(&persistent());
        stage.end(&client, WillOutcome::Due);
        stage.pass(50);

        stage.change_owner();

        assert_eq!(published(&mut stage, [left_secs - 1, 1]), [0, 1]);
    }
}

#[test]
fn a_clean_start_before_the_state_is_loaded_publishes_a_delayed_will_and_calls_off_one_of_a_crash() {
    for (end, wills) in [(Some(WillOutcome::Due), 1), (None, 0)] {
        let mut stage = Stage::new(false);
        let (client, _) = stage.attach(&persistent());
        end.into_iter().for_each(|end| stage.end(&client, end));

        stage.crash();
        stage.attach(&request());
        stage.load();

        assert_eq!(published(&mut stage, [0, HOUR]), [wills, 0]);
    }
}

#[test]
fn a_late_word_about_a_former_connection_leaves_the_will_of_the_new_one() {
    let mut stage = Stage::new(false);
    let (former, _) = stage.attach(&persistent());
    stage.end(&former, WillOutcome::Due);
    stage.attach(&persistent());

    stage.end(&former, WillOutcome::Over);
    stage.change_owner();

    assert_eq!(published(&mut stage, [HOUR]), [1]);
}

#[test]
fn the_will_of_a_connection_that_closes_during_a_handover_precedes_the_next_connection() {
    for is_loaded in [false, true] {
        let mut stage = Stage::in_cluster();
        let (client, _) = stage.attach(&clean(QoS::AtLeastOnce));
        stage.crash();
        if is_loaded {
            stage.load();
        }
        let of = ReceiverId { client_id: client.request.client_id.clone(), connection: client.first };
        let attachments = HostAttachments { due_wills: vec![(of, Some(0))], ..HostAttachments::default() };
        stage.ask(OwnerRequest::Reattach { host: request().host, attachments });

        assert_eq!(stage.ask(request()), None);
        if !is_loaded {
            stage.load();
        }

        assert_eq!(published(&mut stage, [0]), [1]);
        assert!(matches!(stage.answers[..], [Ok(OwnerReply::Attached(_))]));
    }
}
