use super::*;
use crate::mailbox::{Flush, Mailbox, MailboxContext, MailboxLimits};
use crate::registry::{Accepted, ListenerInfo, Origin};
use rustix::time::{ClockId, clock_gettime};
use std::cell::Cell;
use std::time::Duration;
use tidemill_core::attach::{AttachGrant, AttachRequest, ConnectionEpoch, SessionLifetime, SessionNumber};
use tidemill_core::member::{Incarnation, Member, MemberId, OwnerEpoch};
use tidemill_core::packet::Version;
use tidemill_core::partition::Partitioning;
use tidemill_metrics::Metrics;

fn client_id(number: u32) -> String {
    format!("sensor-{number:07}")
}

fn registry_with(clients: u32) -> Arc<Registry> {
    let (own, metrics) =
        (Member { id: MemberId::new("a"), incarnation: Incarnation(1) }, Metrics::new().unwrap());
    let registry = Arc::new(Registry::new(own.clone(), Partitioning::new(4, 4).unwrap(), metrics.clone()));
    let limits = MailboxLimits { messages: 1, bytes: 1 }.into();
    let context =
        Arc::new(MailboxContext { limits, metrics, control: None, may_acknowledge: Box::new(|| true) });
    let listener = Arc::new(ListenerInfo {
        name: "mqtt".into(),
        admits_anonymous: true,
        ignores_credentials: false,
        tcp_keep_alive_secs: 0,
    });
    for counter in 0..clients {
        let request = AttachRequest {
            client_id: client_id(counter).into(),
            host: own.clone(),
            version: Version::V5,
            clean_start: true,
            lifetime: SessionLifetime::Clean,
            window: 1,
            user: Some(format!("user-{counter}").into()),
            connect_time_ms: None,
            will: None,
            identity: None,
        };
        let grant = AttachGrant {
            session: SessionNumber(1),
            connection: ConnectionEpoch { owner: OwnerEpoch(1), counter },
            session_present: false,
            subscriptions: Vec::new(),
            discarded: Vec::new(),
            in_flight: None,
            is_unstored: false,
            may_be_new: false,
        };
        let origin =
            Origin { entrance: Arc::clone(&listener), address: counter.to_be_bytes().into(), port: 1 };
        let mailbox = Mailbox::new(Arc::clone(&context), Flush::Probe(Arc::default()));
        registry
            .begin(&request.client_id)
            .complete(mailbox, request, &grant, origin, Accepted::default())
            .unwrap();
    }
    registry
}

/// With `TIDEMILL_SOAK`, it also measures the scans of a million clients.
#[test]
fn a_page_inspects_few_connections_and_a_search_inspects_all() {
    let is_soak = std::env::var_os("TIDEMILL_SOAK").is_some();
    let clients = if is_soak { 1_000_000 } else { 10_000 };
    let registry = registry_with(clients);
    let cpu_time = || Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap();
    // A query times out after 5 s. An unoptimized build gets more time.
    let limit = Duration::from_secs(if cfg!(debug_assertions) { 10 } else { 2 });
    let mut started = cpu_time();
    let mut measure = |name| {
        let elapsed = cpu_time() - started;
        started += elapsed;
        println!("{name}, {clients} clients: {elapsed:?} of CPU time");
        assert!(!is_soak || elapsed < limit);
    };

    let inspected = Cell::new(0);
    let page = registry.list("", &client_id(99), 100, |_| {
        inspected.set(inspected.get() + 1);
        true
    });
    measure("page");
    assert!(
        page.clients.iter().map(|client| client.request.client_id.to_string()).eq((100..200).map(client_id))
    );
    assert_eq!(page.total, u64::from(clients));
    assert!(inspected.get() < clients / 10);

    for text in ["r-0000511", "0.0.1.255"] {
        let found = registry.list("", "", 100, |client| client.contains_text(text));
        measure(text);
        assert!(found.clients.iter().map(|client| client.first.counter).eq([511]));
    }

    let idle = registry.scan().filter(|client| client.mailbox.backlog().queued == 0).count();
    measure("backlogs");
    assert_eq!(idle, clients as usize);
}

#[test]
fn the_admin_api_adds_at_most_32_bytes_to_a_connection() {
    use crate::registry::registered::AllSubscriptions;
    use tidemill_core::session::state::Subscriptions;

    let added = size_of::<parking_lot::Mutex<AllSubscriptions>>() - size_of::<Subscriptions>();
    assert!(added + size_of::<Accepted>() <= 32);
}
