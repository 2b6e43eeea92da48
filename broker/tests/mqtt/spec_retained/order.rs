//! Each topic has one order of versions, even if several clients publish and subscribe at the same time. These tests
//! call the router directly, because requests over sockets rarely coincide.

use super::*;
use crate::worlds::tenants::{also, mapped, mapped_filter};
use std::num::NonZeroU16;
use std::sync::{Arc, Barrier};
use std::task::Poll;
use tidemill_codec::Encoder;
use tidemill_core::message::Message;
use tidemill_core::routes::LiveClass;
use tidemill_core::session::timers::KeepAlive;
use tidemill_core::topic::TopicFilter;
use tidemill_server::mailbox::{Flush, Kept, Mailbox, MailboxContext, MailboxLimits, OpenedClient};
use tidemill_server::router::{LiveSubscription, PublishDone, RetainedProgress, RetainedRequest, Router};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;

/// A mailbox with a subscription to `t`, and its socket.
struct Subscriber {
    mailbox: Arc<Mailbox>,
    client: Client,
    writing: JoinHandle<()>,
}

impl Subscriber {
    async fn new(router: &Router) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (client, accepted) = tokio::join!(Client::open(address, Version::V3_1_1), async {
            listener.accept().await.unwrap().0
        });
        let (_, writer) = accepted.into_split();
        let writer = Arc::new(writer);
        let context = MailboxContext {
            limits: MailboxLimits { messages: 1 << 30, bytes: usize::MAX }.into(),
            metrics: router.metrics().clone(),
            control: None,
            may_acknowledge: Box::new(|| true),
        };
        let mailbox = Mailbox::new(Arc::new(context), Flush::PlainTcp(Arc::clone(&writer)));
        mailbox.open(OpenedClient {
            client_id: "c".into(),
            encoder: Encoder::new(Version::V3_1_1, None),
            window: NonZeroU16::MIN,
            kept: Kept::Nothing,
            topic_alias_maximum: 0,
            receive_maximum: 1,
            keep_alive: KeepAlive::of_connect(0, 0),
        });
        // The connection's task does the same when the socket was full.
        let writing = tokio::spawn({
            let mailbox = Arc::clone(&mailbox);
            std::future::poll_fn(move |context| -> Poll<()> {
                while mailbox.poll_state(context).is_blocked {
                    let socket: &TcpStream = (*writer).as_ref();
                    match socket.poll_write_ready(context) {
                        Poll::Ready(_) => mailbox.handle_writable(),
                        Poll::Pending => break,
                    }
                }
                Poll::Pending
            })
        });
        let subscription = LiveSubscription {
            filter: mapped_filter("t"),
            options: options(QoS::AtMostOnce),
            identifier: None,
            class: LiveClass::AnyQos,
            replaces: false,
        };
        router.subscribe_live(&mailbox, vec![subscription]).await;
        Self { mailbox, client, writing }
    }

    async fn receive(&mut self) -> Seen {
        Seen::of(&self.client.receive().await, Version::V3_1_1)
    }
}

fn publish_retained(router: &Router, topic: &str, cache: &mut RouteCache, payload: String) {
    let message = Message {
        topic: TopicName::parse(topic).unwrap(),
        payload: payload.into(),
        qos: QoS::AtMostOnce,
        retain: true,
        properties: None,
        publisher: "p".into(),
        publish_time_ms: 0,
        skips_group_queues: false,
    };
    let mut batch = WriteBatch::begin(router.metrics());
    router.publish(&Arc::new(message), cache, PublishDone::Nobody, &mut batch);
    batch.finish();
}

fn send_retained(router: &Router, topic: &str, mailbox: &Arc<Mailbox>) {
    let filter = TopicFilter::parse(topic).unwrap();
    let mut request =
        RetainedRequest { filter, qos: QoS::AtMostOnce, identifiers: None, no_local: None, from: None };
    let mut batch = WriteBatch::begin(router.metrics());
    let progress = router.deliver_retained(&mut request, mailbox, &mut batch);
    batch.finish();
    assert_eq!(progress, RetainedProgress::Done);
}

async fn no_subscription_ever_gets_an_older_version_after_a_newer_one() {
    const VERSIONS: u32 = 20_000;

    let broker = Broker::start().await;
    let router = Arc::clone(&broker.data_path.router);
    let mut subscriber = Subscriber::new(&router).await;
    let publishing = std::thread::spawn({
        let (router, topic) = (Arc::clone(&router), mapped("t"));
        move || {
            let mut cache = RouteCache::new(Publisher::Other);
            (1..=VERSIONS)
                .for_each(|version| publish_retained(&router, &topic, &mut cache, version.to_string()));
        }
    });
    let sending = std::thread::spawn({
        let (mailbox, topic) = (Arc::clone(&subscriber.mailbox), mapped("t"));
        move || (0..VERSIONS).for_each(|_| send_retained(&router, &topic, &mailbox))
    });

    let mut last = 0;
    while last < VERSIONS {
        let version = subscriber.receive().await.payload.parse().unwrap();
        assert!(version >= last, "{version} after {last}");
        last = version;
    }
    publishing.join().unwrap();
    sending.join().unwrap();
    subscriber.writing.abort();
}

async fn what_a_subscription_got_last_is_what_is_retained_also_with_several_publishers() {
    const ROUNDS: usize = 3_000;

    let broker = Broker::start().await;
    let router = Arc::clone(&broker.data_path.router);
    let mut subscriber = Subscriber::new(&router).await;
    let barrier = Arc::new(Barrier::new(2));
    let publishing = ["p", "q"].map(|name| {
        let (router, barrier) = (Arc::clone(&router), Arc::clone(&barrier));
        let (mailbox, topic) = (Arc::clone(&subscriber.mailbox), mapped("t"));
        std::thread::spawn(move || {
            let mut cache = RouteCache::new(Publisher::Other);
            for round in 0..ROUNDS {
                barrier.wait();
                publish_retained(&router, &topic, &mut cache, format!("{name} {round}"));
                if barrier.wait().is_leader() {
                    send_retained(&router, &topic, &mailbox);
                }
            }
        })
    });

    for round in 0..ROUNDS {
        let [first, second, retained] =
            [subscriber.receive().await, subscriber.receive().await, subscriber.receive().await];
        assert!(!first.retain && !second.retain && retained.retain, "round {round}");
        assert_eq!(second.payload, retained.payload, "after {}", first.payload);
    }
    for publisher in publishing {
        publisher.join().unwrap();
    }
    subscriber.writing.abort();
}

also!(in_two_tenants, "multi_thread":
    no_subscription_ever_gets_an_older_version_after_a_newer_one,
    what_a_subscription_got_last_is_what_is_retained_also_with_several_publishers,
);
