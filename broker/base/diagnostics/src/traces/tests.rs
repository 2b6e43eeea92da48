use super::buffer::{Chunk, Position};
use super::*;
use crate::spans::{Discarded, Span};
use tidemill_contract::yaml::parse_config;
use tidemill_core::packet::{PublishProperties, ReasonCode};

const NOW_MS: u64 = 1_000_000;
const CLOCK: Clock = || NOW_MS * 1_000;
const PARENT: &str = "00-0123456789abcdef0123456789abcdef-00000000000000aa-01";

fn message(topic: &str, payload: impl Into<bytes::Bytes>) -> Message {
    let empty = Message::clearing(TopicName::parse(topic).unwrap(), NOW_MS);
    Message { payload: payload.into(), publisher: "sensor".into(), ..empty }
}

fn with_parent(traceparent: &str) -> Message {
    let user_properties = vec![("traceparent".into(), traceparent.into())];
    Message {
        properties: Some(Box::new(PublishProperties { user_properties, ..Default::default() })),
        ..message("a/b", "x")
    }
}

fn definition(id: &str) -> Definition {
    Definition { id: id.into(), filter: Some("a/#".into()), ends_ms: NOW_MS + 100_000, ..Default::default() }
}

fn replica(definition: Definition) -> Replica {
    Replica { traces: vec![definition], ..Default::default() }
}

fn tracing(definition: Definition) -> Traces {
    let traces = Traces::new(&Config::default());
    traces.recordings.merge(replica(definition), 7, NOW_MS);
    traces
}

fn sampling(keys: &str) -> Traces {
    Traces::new(
        &parse_config(&format!("tracing: {{otlp: {{endpoint: 'http://localhost', {keys}}}}}")).unwrap(),
    )
}

fn read(traces: &Traces, entry: u64) -> Chunk {
    traces.recordings.trace("t").unwrap().read(&[Position { buffer: 7, entry }], usize::MAX, "b")
}

fn kinds(traces: &Traces) -> Vec<String> {
    read(traces, 0).entries.into_iter().map(|entry| entry.document.kind).collect()
}

fn spans(traces: &Traces) -> Vec<Span> {
    traces.spans.as_ref().unwrap().take(usize::MAX)
}

fn sent(packet_id: u16) -> Step<'static> {
    Step::Sent { client: "app", qos: QoS::AtLeastOnce, packet_id: PacketId::new(packet_id) }
}

fn acknowledge(traces: &Traces, reason: ReasonCode) {
    traces.acknowledged("app", &Ack::new(AckKind::PubAck, PacketId::MIN, reason), CLOCK);
}

#[test]
fn a_full_buffer_counts_what_it_discards() {
    let traces = tracing(Definition { payload_bytes: 4_095, ..definition("t") });
    let large = message(&format!("a/{}", "€".repeat(20_000)), "ü".repeat(10_000));
    (0..1_000).for_each(|_| traces.step(&large, Step::Published, CLOCK));

    let first = read(&traces, 0);
    let (mut next, mut bytes) = (first.skipped, 0);
    while next < 1_000 {
        let chunk = read(&traces, next);
        next += chunk.entries.len() as u64;
        bytes += chunk.entries.iter().map(|entry| entry.bytes).sum::<usize>();
        assert_eq!((chunk.skipped, chunk.more), (0, next < 1_000));
    }
    assert!((2_000_000..=2 << 20).contains(&bytes), "{bytes}");
    let shown = first.entries[0].document.message.clone().unwrap();
    assert_eq!((shown.payload_text, shown.truncated), (Some("ü".repeat(2_047)), true));
    assert_eq!(read(&traces, u64::MAX).start.entry, 1_000);
}

#[test]
fn a_trace_stops_at_its_end_and_is_deleted_an_hour_later() {
    let traces = tracing(definition("t"));
    let end: Clock = || (NOW_MS + 100_000) * 1_000;
    traces.step(&message("a/b", ""), Step::Published, CLOCK);
    traces.step(&message("a/b", ""), Step::Published, end);
    assert!(traces.is_active());

    traces.expire(end());
    assert!(!traces.is_active());
    assert_eq!(kinds(&traces), ["published"]);
    traces.expire(end() + 3_600_000_000);
    assert_eq!(traces.recordings.replica(), Replica::default());
}

#[test]
fn an_outdated_replica_does_not_restore_a_deleted_trace() {
    let traces = tracing(definition("t"));
    let outdated = traces.recordings.replica();

    traces.recordings.merge(
        Replica { tombstones: [(NOW_MS, "t".into())].into(), ..Default::default() },
        8,
        NOW_MS,
    );
    traces.recordings.merge(outdated, 9, NOW_MS);

    assert!(traces.recordings.trace("t").is_none() && !traces.is_active());
}

#[test]
fn finished_traces_do_not_displace_a_running_trace() {
    let traces = tracing(definition("t"));
    for id in 0..40 {
        traces.recordings.merge(
            replica(Definition { ends_ms: NOW_MS, ..definition(&id.to_string()) }),
            8,
            NOW_MS,
        );
    }
    traces.step(&message("a/b", ""), Step::Published, CLOCK);

    assert_eq!(traces.recordings.replica().traces.len(), 16);
    assert_eq!(kinds(&traces), ["published"]);
}

#[test]
fn a_tail_closes_unless_its_lease_is_renewed() {
    let traces = Traces::new(&Config::default());
    assert!(["renewed", "abandoned"].iter().all(|id| traces.recordings.open_tail(definition(id), 7, NOW_MS)));

    traces.recordings.tail("renewed").unwrap().extend(NOW_MS + 200_000);
    traces.expire((NOW_MS + 100_000) * 1_000);

    assert!(traces.recordings.tail("renewed").is_some() && traces.recordings.tail("abandoned").is_none());
}

#[test]
fn the_acknowledgment_of_a_reused_packet_identifier_is_not_attributed_to_the_previous_message() {
    let traces = tracing(definition("t"));

    traces.step(&message("a/b", ""), sent(1), CLOCK);
    traces.step(&message("untraced", ""), sent(1), CLOCK);
    acknowledge(&traces, ReasonCode::SUCCESS);

    assert_eq!(kinds(&traces), ["sent", "unacknowledged"]);
}

#[test]
fn deliveries_in_flight_are_bounded_in_number_and_time() {
    let traces = sampling("sampleRatio: 1, spansPerSecond: 10000");
    (1..=8_000).for_each(|id| traces.step(&message("a/b", ""), sent(id), CLOCK));
    assert_eq!(spans(&traces).len(), 8_000 - 4_096);

    acknowledge(&traces, ReasonCode::QUOTA_EXCEEDED);
    assert!(matches!(&spans(&traces)[0].outcome, Outcome::Failed(reason) if reason.contains("0x97")));
    traces.expire(CLOCK() + 61_000_000);
    let outcomes: Vec<_> = spans(&traces).into_iter().map(|span| span.outcome).collect();
    assert_eq!(outcomes, vec![Outcome::Failed("no acknowledgment within 60 s".into()); 4_095]);
}

#[test]
fn two_brokers_sample_the_same_messages() {
    let (origin, host) = (sampling("sampleRatio: 0.1"), sampling("sampleRatio: 0.1"));
    for number in 0..5_000 {
        let message = message("a/b", number.to_string());
        origin.step(&message, Step::Published, CLOCK);
        host.step(&message, sent(1), CLOCK);
        acknowledge(&host, ReasonCode::SUCCESS);
    }

    let publishes: Vec<_> = spans(&origin).iter().map(|span| (span.trace_id, Some(span.id))).collect();
    let parents: Vec<_> = spans(&host).iter().map(|span| (span.trace_id, span.parent_id)).collect();
    assert!((430..570).contains(&publishes.len()), "{}", publishes.len());
    assert_eq!(publishes, parents);
}

#[test]
fn traceparent_has_its_own_rate_limit_and_the_queue_is_bounded() {
    let traces = sampling("sampleRatio: 1, spansPerSecond: 5000");
    let discarded = || traces.spans.as_ref().unwrap().take_discarded();
    let forced = with_parent(PARENT);

    (0..6_000).for_each(|_| traces.step(&forced, Step::Published, CLOCK));
    assert_eq!(discarded(), Discarded { rate_limited: 1_000, queue_full: 0 });
    (0..5_000).for_each(|_| traces.step(&message("a/b", ""), Step::Published, CLOCK));
    assert_eq!(discarded(), Discarded { rate_limited: 0, queue_full: 10_000 - 8_192 });
    assert_eq!(spans(&traces).len(), 8_192);
    traces.step(&forced, Step::Published, || CLOCK() + 1_000_000);
    assert_eq!(spans(&traces).len(), 1);
}

#[test]
fn only_a_valid_traceparent_is_continued() {
    let traces = sampling("sampleRatio: 1");
    let parents = |text: &str| {
        traces.step(&with_parent(text), Step::Published, CLOCK);
        spans(&traces).iter().map(|span| span.parent_id).collect::<Vec<_>>()
    };

    assert_eq!(parents(PARENT), [Some(0xaa)]);
    assert_eq!(parents(&format!("01{}-later", &PARENT[2..])), [Some(0xaa)]);
    assert_eq!(parents(&PARENT.replace("aa-01", "aa-00")), []);
    for invalid in [
        String::new(),
        "ü".repeat(40),
        PARENT.to_uppercase(),
        format!("{PARENT}-later"),
        format!("ff{}", &PARENT[2..]),
        PARENT.replace("aa", "00"),
        PARENT.replace("-000", "-+00"),
        PARENT.replace("0123456789abcdef", "0000000000000000"),
    ] {
        assert_eq!(parents(&invalid), [None], "{invalid}");
    }
}

/// Brokers of different releases contribute to the same trace.
#[test]
fn the_ids_of_a_message_do_not_change() {
    let traces = sampling("sampleRatio: 1");
    traces.step(&message("a/b", "0123456789".repeat(100)), Step::Published, CLOCK);

    let span = &spans(&traces)[0];
    assert_eq!(
        format!("{:032x} {:016x}", span.trace_id, span.id),
        "e6b8401db5f29128f96aad27ee1fd8da 1f3a919b25252028"
    );
}
