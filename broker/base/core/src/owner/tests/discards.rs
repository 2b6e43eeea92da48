//! A session cannot be resumed after its deletion was reported to the client.

use super::request;
use super::stage::{Stage, end_of};
use crate::attach::{AttachRequest, Detach, OwnerNotice, SessionLifetime, WillOutcome};

fn persistent() -> AttachRequest {
    AttachRequest {
        clean_start: false,
        lifetime: SessionLifetime::Persistent { expiry_secs: 600 },
        ..request()
    }
}

#[test]
fn a_clean_connection_is_granted_only_after_the_end_of_the_previous_session_is_stored() {
    let mut stage = Stage::in_cluster();
    let (client, _) = stage.attach(&persistent());
    stage.stores = false;
    let end = Detach { session_expiry_secs: Some(0), ..end_of(&client, WillOutcome::Absent) };
    stage.tell(OwnerNotice::Detach(end));

    assert_eq!(stage.ask(request()), None);

    stage.stores = true;
    stage.settle();
    assert!(stage.answers.pop().unwrap().is_ok());
    // The owner and the host both die.
    stage.change_owner();
    assert!(!stage.attach(&persistent()).1.session_present);
}

#[test]
fn a_clean_connection_that_came_and_went_while_the_state_was_loading_has_ended_the_session() {
    for (user, is_kept) in [("ann", false), ("bob", true)] {
        let of = |user: &str, request| AttachRequest { user: Some(user.into()), ..request };
        let mut stage = Stage::in_cluster();
        let (client, _) = stage.attach(&of("ann", persistent()));
        stage.end(&client, WillOutcome::Absent);
        stage.crash();

        let (clean, _) = stage.attach(&of(user, request()));
        stage.end(&clean, WillOutcome::Absent);
        stage.load();

        assert_eq!(stage.attach(&of("ann", persistent())).1.session_present, is_kept, "{user}");
    }
}

#[test]
fn only_a_retry_of_the_connect_that_created_a_session_finds_it_new() {
    let at = |time_ms: u64| AttachRequest { connect_time_ms: time_ms.try_into().ok(), ..persistent() };
    for (time_ms, may_be_new) in [(500, true), (501, false), (0, false)] {
        let mut stage = Stage::in_cluster();
        stage.attach(&at(500));
        stage.change_owner();

        let (_, grant) = stage.attach(&at(time_ms));

        assert_eq!((grant.session_present, grant.may_be_new), (true, may_be_new), "{time_ms}");
    }
}
