//! A route outlives the stored subscription that needs it, because a new owner would resume that subscription.

use super::request;
use super::stage::Stage;
use crate::attach::{
    AttachRequest, Attachment, SessionLifetime, StoredSubscription, SubscribeRequest, UnsubscribeRequest,
};
use crate::owner::effect::{AfterCommit, Effect};
use crate::packet::{QoS, RetainHandling, SubscriptionOptions};
use crate::topic::{SubscriptionTarget, TopicFilter};

fn persistent(client_id: &'static str) -> AttachRequest {
    let lifetime = SessionLifetime::Persistent { expiry_secs: 600 };
    AttachRequest { client_id: client_id.into(), clean_start: false, lifetime, ..request() }
}

fn target() -> SubscriptionTarget {
    SubscriptionTarget::Filter(TopicFilter::parse("a").unwrap())
}

fn subscribe(stage: &mut Stage, client: &Attachment) {
    let (qos, retain_handling) = (QoS::AtLeastOnce, RetainHandling::Send);
    let options = SubscriptionOptions { qos, no_local: false, retain_as_published: false, retain_handling };
    let subscriptions = vec![StoredSubscription { target: target(), options, identifier: None }];
    let (client_id, connection) = (client.request.client_id.clone(), client.connection);
    stage.ask(SubscribeRequest { client_id, connection, subscriptions });
}

fn unsubscribe(stage: &mut Stage, client: &Attachment) {
    let (client_id, connection) = (client.request.client_id.clone(), client.connection);
    stage.ask(UnsubscribeRequest { client_id, connection, targets: vec![target()] });
}

fn start_clean(stage: &mut Stage, client: &Attachment) {
    stage.end(client, crate::attach::WillOutcome::Absent);
    stage.ask(AttachRequest { clean_start: true, ..client.request.clone() });
}

fn withdrawals(stage: &mut Stage) -> usize {
    stage.take(|effect| matches!(effect, Effect::Withdraw { .. }).then_some(())).len()
}

#[test]
fn a_route_is_withdrawn_only_after_the_end_of_its_subscription_is_stored() {
    for end_subscription in [unsubscribe, start_clean] {
        let mut stage = Stage::in_cluster();
        let (client, _) = stage.attach(&persistent("c"));
        subscribe(&mut stage, &client);
        stage.stores = false;

        end_subscription(&mut stage, &client);
        assert_eq!(withdrawals(&mut stage), 0);

        stage.stores = true;
        assert_eq!(withdrawals(&mut stage), 1);
    }
}

#[test]
fn a_route_stays_if_another_session_subscribes_before_that_commit() {
    let mut stage = Stage::in_cluster();
    let [(first, _), (second, _)] = ["first", "second"].map(|client_id| stage.attach(&persistent(client_id)));
    subscribe(&mut stage, &first);
    stage.stores = false;

    unsubscribe(&mut stage, &first);
    subscribe(&mut stage, &second);
    stage.stores = true;

    assert_eq!(withdrawals(&mut stage), 0);
}

#[test]
fn a_route_stays_until_the_end_of_each_of_its_subscriptions_is_stored() {
    let mut stage = Stage::in_cluster();
    let clients = ["first", "second"].map(|client_id| stage.attach(&persistent(client_id)).0);
    clients.iter().for_each(|client| subscribe(&mut stage, client));
    stage.stores = false;
    clients.iter().for_each(|client| unsubscribe(&mut stage, client));
    let is_withdrawal = |after: &AfterCommit| matches!(after, AfterCommit::Withdraw { .. });
    let first = stage.waiting.remove(stage.waiting.iter().position(is_withdrawal).unwrap());

    stage.owner.handle_committed(first);
    assert_eq!(withdrawals(&mut stage), 0);

    stage.stores = true;
    assert_eq!(withdrawals(&mut stage), 1);
}
