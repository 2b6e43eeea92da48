//! Messages to other brokers: acknowledged once accepted, never lost silently, and never delaying control frames.

use super::node::{LONG, TestNode, added, filter, live, member, record, three};
use std::sync::Arc;
use std::time::Duration;
use tidemill_cluster_api::{ForwardDone, Forwarder, RouteExchange};
use tidemill_core::member::{MemberId, OwnerEpoch};
use tidemill_core::packet::QoS;
use tidemill_core::partition::Partition;
use tidemill_core::routes::AwaitedBrokers;
use tidemill_core::time::BootTime;
use tidemill_membership::hold::message::PeerMessage;
use tidemill_testkit::relay::LinkState;
use tokio::sync::oneshot;
use tokio::time::timeout;

/// Forwards one message at QoS 1. The receiver completes when the message counts as delivered.
fn forward(from: &TestNode, to: &TestNode, payload: &str) -> oneshot::Receiver<()> {
    let (sender, receiver) = oneshot::channel();
    let done: ForwardDone = Box::new(move || {
        let _ = sender.send(());
    });
    let record = record(payload.to_owned(), QoS::AtLeastOnce).encode();
    from.node.forwards().forward(&to.member.id, &record, Some(done));
    from.node.forwards().flush();
    receiver
}

async fn done(receiver: oneshot::Receiver<()>) {
    timeout(LONG, receiver).await.expect("done in time").expect("called");
}

#[tokio::test(flavor = "multi_thread")]
async fn forwards_arrive_in_order_and_are_done_when_the_peer_took_them() {
    let [a, b, _c] = three(LONG).await;

    let receivers: Vec<_> = (0..100).map(|number| forward(&a, &b, &number.to_string())).collect();
    for receiver in receivers {
        done(receiver).await;
    }

    let expected: Vec<_> = (0..100).map(|number| number.to_string()).collect();
    assert_eq!(b.seen().forwarded, expected);
    assert!(b.seen().gaps.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forward_is_not_done_before_it_is_in_the_mailboxes_and_others_pass_meanwhile() {
    let [a, b, _c] = three(LONG).await;
    *b.around.takes_forwards.lock() = false;
    let mut first = forward(&a, &b, "slow");
    b.until("the slow one", |seen| seen.forwarded.len() == 1).await;
    *b.around.takes_forwards.lock() = true;

    let record = record("fast", QoS::AtMostOnce).encode();
    a.node.forwards().forward(&b.member.id, &record, None);
    a.node.forwards().flush();
    b.until("the fast one", |seen| seen.forwarded.len() == 2).await;
    assert!(first.try_recv().is_err(), "the first is in no mailbox yet");

    b.around.kept.lock().drain(..).for_each(|taken| taken());
    done(first).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cut_link_releases_the_publisher_and_the_receiver_finds_the_gap_when_it_is_back() {
    let [a, b, _c] = three(LONG).await;
    done(forward(&a, &b, "before")).await;
    b.proxy.set(LinkState::Closed);
    a.linked_to(&["c"]).await;

    done(forward(&a, &b, "lost")).await;
    b.proxy.set(LinkState::HEALTHY);

    let seen = b.until("gap", |seen| !seen.gaps.is_empty()).await;
    assert_eq!(seen.gaps, vec![a.member.id.clone()]);
    done(forward(&a, &b, "after")).await;
    assert_eq!(b.seen().forwarded, vec!["before", "after"]);
    assert_eq!(b.seen().gaps.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cut_link_that_lost_nothing_is_no_gap() {
    let [a, b, _c] = three(LONG).await;
    done(forward(&a, &b, "before")).await;
    b.proxy.set(LinkState::Closed);
    a.linked_to(&["c"]).await;

    b.proxy.set(LinkState::HEALTHY);
    a.linked_to(&["b", "c"]).await;

    done(forward(&a, &b, "after")).await;
    assert!(b.seen().gaps.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_peer_that_takes_nothing_has_its_link_broken_and_is_linked_again() {
    let [a, b, _c] = three(LONG).await;
    *b.around.takes_forwards.lock() = false;

    done(forward(&a, &b, "stuck")).await;

    a.linked_to(&["b", "c"]).await;
    *b.around.takes_forwards.lock() = true;
    done(forward(&a, &b, "after")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sender_that_gave_a_forward_up_and_expires_is_a_gap() {
    let [a, b, c] = three(LONG).await;
    b.proxy.set(LinkState::DataStalled);
    done(forward(&a, &b, "never arrives")).await;
    b.linked_to(&["c"]).await;
    b.see(|view| drop(view.members.remove(&MemberId::new("a"))));

    let seen = b.until("gap", |seen| !seen.gaps.is_empty()).await;

    assert_eq!(seen.gaps, vec![a.member.id.clone()]);
    assert!(seen.forwarded.is_empty());
    assert!(c.seen().gaps.is_empty(), "others are not concerned");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_forward_is_not_done_while_the_lease_lists_the_receiver() {
    let [a, b, c] = three(LONG).await;
    *a.coordination.forward_wait.lock() = Some(LONG * 10);
    b.proxy.set(LinkState::Closed);
    let mut first = forward(&a, &b, "lost");
    a.linked_to(&["c"]).await;
    let mut second = forward(&a, &b, "not sent");
    done(forward(&a, &c, "to another peer")).await;
    assert!(first.try_recv().is_err() && second.try_recv().is_err());

    *a.coordination.forward_wait.lock() = None;

    done(first).await;
    done(second).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deferred_forward_is_done_after_the_wait_or_with_a_new_link() {
    for (wait, wire) in [(Duration::from_millis(100), LinkState::Closed), (LONG * 10, LinkState::HEALTHY)] {
        let [a, b, _c] = three(LONG).await;
        *a.coordination.forward_wait.lock() = Some(wait);
        b.proxy.set(LinkState::Closed);
        a.linked_to(&["c"]).await;
        let deferred = forward(&a, &b, "lost");

        b.proxy.set(wire);

        done(deferred).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expired_sender_that_listed_the_receiver_is_a_gap_only_if_its_wait_may_have_ended() {
    for (wait, is_gap) in [(LONG * 10, false), (Duration::from_secs(1), true)] {
        let [a, b, _c] = three(LONG).await;
        done(forward(&a, &b, "before")).await;
        *a.coordination.forward_wait.lock() = Some(wait);
        *b.coordination.forward_wait.lock() = Some(wait);
        b.proxy.set(LinkState::DataStalled);
        let _lost = forward(&a, &b, "never arrives");
        b.linked_to(&["c"]).await;
        b.proxy.set(LinkState::Closed);
        b.node.exchange().announce_live(added("late")).await;

        b.see(|view| drop(view.members.remove(&MemberId::new("a"))));

        let seen = b.until("a result", |seen| !seen.gaps.is_empty() || !seen.late.is_empty()).await;
        let late = if is_gap { vec![] } else { vec![(a.member.id.clone(), vec![live("late")])] };
        assert_eq!((!seen.gaps.is_empty(), seen.late), (is_gap, late));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sender_that_omits_the_receiver_after_a_reset_link_and_then_leaves_is_a_gap() {
    let [a, b, _c] = three(LONG).await;
    b.proxy.set(LinkState::Closed);
    b.linked_to(&["c"]).await;
    b.coordination.is_omitted.send_replace((true, 0));
    let mut asked = b.coordination.is_omitted.subscribe();
    timeout(LONG, asked.wait_for(|(_, count)| *count > 1)).await.unwrap().unwrap();

    b.see(|view| drop(view.members.remove(&MemberId::new("a"))));

    let seen = b.until("gap", |seen| !seen.gaps.is_empty()).await;
    assert_eq!(seen.gaps, vec![a.member.id.clone()]);
}

#[tokio::test]
async fn a_sender_that_leaves_before_its_silent_link_has_timed_out_is_a_gap() {
    let [a, b, _c] = three(LONG).await;
    done(forward(&a, &b, "before")).await;
    // The timeout counts pings, so the link stays up while this thread is blocked. A sender can give it up in this time.
    std::thread::sleep(Duration::from_secs(2));

    b.see(|view| drop(view.members.remove(&MemberId::new("a"))));

    let seen = b.until("gap", |seen| !seen.gaps.is_empty()).await;
    assert_eq!(seen.gaps, vec![a.member.id.clone()]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_membership_message_passes_a_stalled_data_lane_and_names_its_sender() {
    let [a, b, _c] = three(LONG).await;
    let message = PeerMessage::Grant { asked_at: BootTime(7) };
    b.proxy.set(LinkState::DataStalled);

    a.coordination.send.send((b.member.id.clone(), message.clone())).await.unwrap();

    let mut received = b.coordination.received.subscribe();
    let received = timeout(LONG, received.wait_for(|all| !all.is_empty())).await.unwrap().unwrap().clone();
    assert_eq!(received, [(a.member.clone(), message)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stalled_data_lane_does_not_block_the_control_lane() {
    let [a, b, _c] = three(LONG).await;
    a.node.exchange().set_partition_routes(Partition(0), OwnerEpoch(1), vec![]);
    b.proxy.set(LinkState::DataStalled);
    let record = record(vec![b'x'; 1 << 20], QoS::AtMostOnce).encode();
    // More than the credit and the QoS 0 queue hold. The excess is dropped, and the publisher does not wait.
    for _ in 0..16 {
        a.node.forwards().forward(&b.member.id, &record, None);
        a.node.forwards().flush();
    }

    a.node.exchange().announce_durable(Partition(0), vec![filter("f")], AwaitedBrokers::All).await.unwrap();

    assert!(b.seen().durable.contains_key(&Partition(0)));
    assert!(b.seen().forwarded.len() < 16);
    b.proxy.set(LinkState::HEALTHY);
    done(forward(&a, &b, "after")).await;
}

#[tokio::test]
async fn many_large_messages_both_ways_never_block_each_other() {
    let [a, b, _c] = three(LONG).await;
    // A busy machine must not cause a link timeout. Paused time does not advance while a blocking task runs, so the link
    // times out only after the test's deadline.
    let (_until_the_end, end) = std::sync::mpsc::channel::<()>();
    tokio::task::spawn_blocking(move || end.recv_timeout(LONG));
    tokio::time::pause();
    let payload = "y".repeat(200_000);
    let (a, b) = (Arc::new(a), Arc::new(b));
    let senders = [(Arc::clone(&a), Arc::clone(&b)), (b, a)].map(|(from, to)| {
        let payload = payload.clone();
        tokio::spawn(async move {
            let receivers: Vec<_> = (0..200).map(|_| forward(&from, &to, &payload)).collect();
            for receiver in receivers {
                done(receiver).await;
            }
            assert_eq!(to.seen().forwarded.len(), 200);
            assert!(to.seen().gaps.is_empty());
        })
    });

    for sender in senders {
        sender.await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forward_to_a_member_that_was_never_linked_is_done_at_once() {
    let [a, _b, _c] = three(LONG).await;
    let (sender, receiver) = oneshot::channel();
    let record = record("x", QoS::AtLeastOnce).encode();
    let done_at_once: ForwardDone = Box::new(move || {
        let _ = sender.send(());
    });

    a.node.forwards().forward(&member("nobody", 1).id, &record, Some(done_at_once));

    done(receiver).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_peer_that_is_far_behind_holds_back_its_publishers_until_it_has_caught_up() {
    let [a, b, c] = three(LONG).await;
    let (forwards, payload) = (a.node.forwards(), "y".repeat(1 << 20));
    b.proxy.set(LinkState::DataStalled);

    (0..16).for_each(|_| drop(forward(&a, &b, &payload)));

    assert!(forwards.is_congested() && forwards.back_pressure(&c.member.id).is_none());
    let back_pressure = forwards.back_pressure(&b.member.id).expect("b is behind");
    b.proxy.set(LinkState::HEALTHY);
    timeout(LONG, back_pressure).await.expect("b has caught up");
    done(forward(&a, &b, "after")).await;
    assert!(!forwards.is_congested());
}
