//! Requests between two linked brokers.

use super::node::{GROUP, LONG, TestNode, acquaint, attach_request, give_group, record, start};
use bytes::Bytes;
use futures::FutureExt;
use std::future::{pending, ready};
use std::sync::Arc;
use std::time::Duration;
use tidemill_cluster::peer::lane::OnCongestion;
use tidemill_cluster::requests::call::Call;
use tidemill_cluster::wire::link::{AppendHint, Appended};
use tidemill_cluster::wire::method::{Method, Service};
use tidemill_cluster_api::{HostSide, OwnerSideExt, RequestError, StreamHandler, StreamPeers};
use tidemill_core::attach::{ConnectionEpoch, OwnerError};
use tidemill_core::member::{Member, OwnerEpoch};
use tidemill_core::packet::QoS;
use tidemill_core::partition::Partition;
use tidemill_core::stream::call::{Offer, Page, PeerCall, Refusal, Reply, Request};
use tidemill_core::stream::entry::Entry;
use tidemill_core::stream::key::Address;
use tidemill_core::stream::timestamp::Timestamp;
use tidemill_testkit::network::Authority;
use tidemill_testkit::relay::LinkState;
use tokio::sync::Notify;
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

/// Two linked nodes. The first one dials.
async fn pair() -> [TestNode; 2] {
    let authority = Authority::new();
    let a = start(&authority, "a").await;
    let b = start(&authority, "b").await;
    acquaint(&[&a, &b]);
    a.linked_to(&["b"]).await;
    b.linked_to(&["a"]).await;
    [a, b]
}

/// Responds to each admin request with its body, repeated `times`.
fn serve_admin(node: &TestNode, times: usize) -> AbortOnDropHandle<()> {
    let requests = Arc::clone(node.node.requests());
    let handler = move |body: Bytes| ready(Bytes::from(body.repeat(times)));
    AbortOnDropHandle::new(tokio::spawn(async move { requests.serve_admin(handler).await }))
}

fn serve_streams(node: &TestNode, handler: StreamHandler<'static>) -> AbortOnDropHandle<()> {
    let requests = Arc::clone(node.node.requests());
    AbortOnDropHandle::new(tokio::spawn(async move { requests.serve(handler).await }))
}

fn stream_call() -> PeerCall {
    let address = Address { stream: "s".into(), partition: Partition(2) };
    PeerCall::Owner { address, request: Request::WatchKeys { version: 7 } }
}

#[tokio::test(flavor = "multi_thread")]
async fn owner_requests_and_takeovers_work_in_both_directions() {
    let connection = ConnectionEpoch { owner: OwnerEpoch(1), counter: 77 };
    let [a, b] = pair().await;
    for (host, owner, epoch) in [(&a, &b, 1), (&b, &a, 2)] {
        give_group(&[owner, host], &owner.member, epoch);

        host.node.directory().call(GROUP, attach_request(host)).await.unwrap();
        *owner.around.refuses.lock() = Some(OwnerError::NotAuthorized);
        let rejected = host.node.directory().call(GROUP, attach_request(host)).await;
        // With a timeout below that of the takeover, so that a missing response fails the test.
        let closing = owner.node.directory().take_over(&host.member, "client", connection);
        timeout(Duration::from_secs(5), closing).await.unwrap();

        assert_eq!(rejected, Err(OwnerError::NotAuthorized));
        assert_eq!(owner.seen().attached, [attach_request(host), attach_request(host)]);
        assert_eq!(host.seen().taken_over, [("client".to_owned(), connection)]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn admin_and_stream_requests_work_in_both_directions() {
    let [a, b] = pair().await;
    for (from, to) in [(&a, &b), (&b, &a)] {
        let describe: StreamHandler<'static> = Box::new(|peer: Member, call: PeerCall| {
            ready(Err(Refusal::Unavailable(format!("{peer:?} {call:?}")))).boxed()
        });
        let _serving = (serve_admin(to, 2), serve_streams(to, describe));
        let requests = from.node.requests();

        let report = requests.query_admin(&to.member.id, "{}".into()).await.unwrap();
        assert_eq!(report, "{}{}");
        for call in [stream_call(), PeerCall::News { catalog: "{}".into(), full: vec!["s".into()] }] {
            let result = requests.request(&to.member, &call).await.unwrap();
            assert_eq!(result.unwrap_err(), Refusal::Unavailable(format!("{:?} {call:?}", from.member)));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn responses_larger_than_a_frame_and_the_credit_window_arrive_complete() {
    let offer = |number: u8| {
        let message = record(vec![number; 1_000_000], QoS::AtLeastOnce).message;
        Offer { entry: Entry { offset: number.into(), timestamp: Timestamp(1), message }, attempt: 1 }
    };
    let offers: Vec<Offer> = (0..6).map(offer).collect();
    let [a, b] = pair().await;
    let page = Page { offers: offers.clone(), ..Page::default() };
    let read: StreamHandler<'static> =
        Box::new(move |_: Member, _: PeerCall| ready(Ok(Reply::Page(page.clone()))).boxed());
    let _serving = (serve_admin(&b, 2_000_000), serve_streams(&b, read));
    let (requests, call) = (a.node.requests(), stream_call());

    let (first, second) =
        tokio::join!(requests.request(&b.member, &call), requests.request(&b.member, &call));
    let report = requests.query_admin(&b.member.id, "abc".into()).await.unwrap();

    assert!(report == b"abc".repeat(2_000_000), "the report differs");
    for result in [first, second] {
        assert!(matches!(result, Ok(Ok(Reply::Page(page))) if page.offers == offers), "the page differs");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unknown_method_is_invalid_and_the_link_stays_up() {
    let unknown =
        Method { name: "admin.unknown", service: Service::Admin, on_congestion: OnCongestion::Waits };
    let [a, b] = pair().await;
    let (_serving, link) = (serve_admin(&b, 1), a.link(&b));

    let result = Call::new(unknown, "{}".into()).send(&link).await;

    assert!(matches!(result, Err(RequestError::Invalid { .. })), "{result:?}");
    assert_eq!(Call::new(Method::ADMIN_QUERY, "{}".into()).send(&link).await.unwrap(), "{}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unknown_or_malformed_operation_is_invalid_and_the_link_stays_up() {
    let [a, b] = pair().await;
    let done: StreamHandler<'static> = Box::new(|_: Member, _: PeerCall| ready(Ok(Reply::Done)).boxed());
    let (_serving, link) = (serve_streams(&b, done), a.link(&b));

    for method in [Method::STREAM, Method::OWNER] {
        // The variant `Newer` with the value 1, and a truncated name.
        for body in [&b"\x81\xa5Newer\x01"[..], b"\x81\xa5"] {
            let result = Call::new(method, body.into()).send(&link).await;
            assert!(matches!(result, Err(RequestError::Invalid { .. })), "{result:?}");
        }
    }

    assert!(a.node.requests().request(&b.member, &stream_call()).await.is_ok());
    assert!(!link.is_ending());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_fails_when_its_link_closes() {
    let [a, b] = pair().await;
    let arrived = Arc::new(Notify::new());
    let notify = Arc::clone(&arrived);
    let never: StreamHandler<'static> = Box::new(move |_: Member, _: PeerCall| {
        notify.notify_one();
        pending().boxed()
    });
    let (_serving, call) = (serve_streams(&b, never), stream_call());

    let (result, ()) = tokio::join!(a.node.requests().request(&b.member, &call), async {
        arrived.notified().await;
        b.proxy.set(LinkState::Closed);
    });

    assert_eq!(result.unwrap_err(), RequestError::Unreachable);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_append_hint_reaches_the_peer() {
    let hint = AppendHint { log: 7, partitions: u64::MAX };
    let [a, b] = pair().await;
    let (_serving, link) = (serve_admin(&b, 1), a.link(&b));
    let (hints, mut received) = tokio::sync::mpsc::channel(1);
    b.node.on_append_hint(move |hint| hints.try_send(hint).unwrap());

    a.node.send_append_hint(hint);

    // The request follows the hint on the control lane.
    Call::new(Method::ADMIN_QUERY, "{}".into()).send(&link).await.unwrap();
    assert_eq!(received.try_recv().ok(), Some(hint));
}

#[tokio::test(flavor = "multi_thread")]
async fn committed_records_are_exchanged_while_the_owner_is_linked() {
    let appended = Appended { partition: 0, first_offset: 7, append_time_ms: 9, records: vec!["x".into()] };
    let [a, b] = pair().await;
    give_group(&[&a, &b], &b.member, 1);
    let (frames, mut received) = tokio::sync::mpsc::channel(1);
    b.node.appends().set_handler(move |frame| frames.try_send(frame).unwrap());
    let (report, mut reported) = tokio::sync::watch::channel(None);
    let mut watching = Box::pin(a.node.appends().watch_senders(|all| report.send(Some(all)).unwrap()));
    assert_eq!(watching.as_mut().now_or_never(), None);
    assert_eq!(*reported.borrow(), Some(true));

    a.node.appends().send(GROUP, appended.clone());

    // The response follows the records on the data lane.
    let _serving = serve_streams(&a, Box::new(|_, _| ready(Ok(Reply::Done)).boxed()));
    assert!(b.node.requests().request(&a.member, &stream_call()).await.is_ok());
    assert_eq!(received.try_recv().ok(), Some(appended));
    b.stop().await;
    tokio::select! {
        () = watching => panic!("the watch ended"),
        lost = timeout(LONG, reported.wait_for(|all| *all == Some(false))) => assert!(lost.is_ok()),
    }
}
