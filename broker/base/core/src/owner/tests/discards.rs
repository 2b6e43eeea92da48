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
fn a_session_that_an_unanswered_attempt_created_is_not_present() {
    for has_new_owner in [false, true] {
        let mut stage = Stage::in_cluster();
        let (client, _) = stage.attach(&persistent());
        if has_new_owner {
            stage.change_owner();
        } else {
            stage.tell(OwnerNotice::Detach(Detach::unbegun(client.client_id, client.connection)));
        }
        let (_, mut new) = stage.attach(&persistent());
        let mut old = new.clone();
        old.session_age_ms = Some(60_000);

        let flags = [&mut new, &mut old].map(|grant| {
            grant.correct_after_retry(&persistent(), 5_000);
            grant.session_present
        });

        assert_eq!(flags, [false, true], "{has_new_owner}");
    }
}
