//! Checks the effects of individual owner operations.

mod discards;
mod groups;
mod packet_ids;
mod publishes;

mod routes;
mod stage;
mod wills;

use super::attach::OldConnection;
use super::model_tests::checks::new_owner;
use super::*;
use crate::attach::{AttachRequest, Detach, OwnerReply, SessionLifetime};
use crate::member::MemberId;
use crate::packet::Version;
use std::hash::{BuildHasherDefault, DefaultHasher};

type TestOwner = Owner<BuildHasherDefault<DefaultHasher>>;

/// An owner whose state is still loading: it serves clean sessions.
fn loading_owner() -> TestOwner {
    let mut owner = new_owner(1);
    assert_eq!(owner.handle_members(&[], Now::default()), Some(0));
    owner
}

pub(super) fn request() -> AttachRequest {
    AttachRequest {
        client_id: "c".into(),
        host: Member { id: MemberId::new("host"), incarnation: Incarnation(1) },
        version: Version::V5,
        clean_start: true,
        lifetime: SessionLifetime::Clean,
        window: 1,
        user: None,
        connect_time_ms: None,
        will: None,
        identity: None,
    }
}

fn attach(owner: &mut TestOwner, ticket: u64) {
    owner.handle_request(Ticket(ticket), OwnerRequest::Attach(Box::new(request())), Now::default());
}

/// Checks that the next effect grants the connection of this request.
fn let_in(owner: &mut TestOwner, ticket: u64) {
    let Some(Effect::Confirm { ticket: confirmed, client_id, .. }) = owner.poll_effect() else {
        panic!("nobody is let in")
    };
    assert_eq!(confirmed, Ticket(ticket));
    owner.handle_confirmed(&client_id, confirmed, true, Now::default());
}

#[test]
fn a_newer_connection_is_let_in_when_the_old_one_is_closed() {
    let mut owner = loading_owner();
    attach(&mut owner, 1);
    let_in(&mut owner, 1);

    attach(&mut owner, 2);
    let effect = owner.poll_effect();
    assert!(matches!(effect, Some(Effect::TakeOver { attach: Some(Ticket(2)), .. })), "{effect:?}");
    assert_eq!(owner.poll_effect(), None);

    owner.handle_taken_over(&"c".into(), Ticket(2), OldConnection::Closed, Now::default());
    let_in(&mut owner, 2);
    assert_eq!(owner.poll_effect(), None);
}

#[test]
fn an_attach_begins_although_nobody_waits_any_more_for_the_one_before_it() {
    let mut owner = loading_owner();
    attach(&mut owner, 1);
    let_in(&mut owner, 1);
    (2..=4).for_each(|ticket| attach(&mut owner, ticket));
    assert!(matches!(owner.poll_effect(), Some(Effect::TakeOver { .. })));
    owner.handle_taken_over(&"c".into(), Ticket(2), OldConnection::Closed, Now::default());
    let_in(&mut owner, 2);

    // The shell drops the third and hands in the fourth.
    let waited = [owner.poll_effect(), owner.poll_effect()];
    let [Some(Effect::Retry(third)), Some(Effect::Retry(fourth))] = waited else { panic!("{waited:?}") };
    assert_eq!(third.ticket(), Ticket(3));
    owner.handle_attach(*fourth, Now::default());

    assert!(matches!(owner.poll_effect(), Some(Effect::TakeOver { attach: Some(Ticket(4)), .. })));
}

#[test]
fn a_session_that_its_client_has_ended_is_gone_also_if_the_next_attach_overtakes_that() {
    for (session_expiry_secs, is_present) in [(Some(0), false), (None, true)] {
        let mut stage = stage::Stage::in_cluster();
        let lifetime = SessionLifetime::Persistent { expiry_secs: 60 };
        for ticket in [1, 2] {
            let resume = Box::new(AttachRequest { clean_start: false, lifetime, ..request() });
            stage.owner.handle_request(Ticket(ticket), OwnerRequest::Attach(resume), stage.now);
            stage.settle();
        }
        let Some(Ok(OwnerReply::Attached(first))) = stage.answers.pop() else { panic!("no grant") };

        stage.owner.handle_detach(
            Detach { session_expiry_secs, ..Detach::unbegun("c".into(), first.connection) },
            stage.now,
        );
        stage.owner.handle_taken_over(&"c".into(), Ticket(2), OldConnection::Closed, stage.now);
        stage.settle();

        let Some(Ok(OwnerReply::Attached(second))) = stage.answers.pop() else { panic!("no grant") };
        assert_eq!(second.session_present, is_present);
    }
}
