//! The table of benchmarks. A row has a name, the servers that it needs, and a load.
//!
//! The names are the keys of the data file, and the markers in docs/performance.md refer to them. Consecutive rows with
//! the same setup share their Kafka or their database.

use crate::kafka::producer::Producer;
use crate::loads::backlog::{self, Backlog, backlog};
use crate::loads::bridges::Guarantee::{AtLeastOnce, ExactlyOnce};
use crate::loads::bridges::{self, inbound, mqtt};
use crate::loads::catch_up::{self, Fleet, fleet, together};
use crate::loads::instructions::Batches;
use crate::loads::on_kafka::{self, pipeline, producer};
use crate::loads::{
    abandoned, access, backup, cluster, fan, fleet, history, interference, logins, memory, scale, store_log,
    streams,
};
use crate::pairs::{Pairs, paced, saturated};
use crate::runner::{Tier, Workload, row};
use crate::servers::{Setup, Store};
use crate::table::MOSQUITTO;
use tidemill_e2e::kafka::Reach;
use tidemill_e2e::stores::Kind;

const LIBRDKAFKA: &str = "librdkafka alone";

const EMBEDDED: Setup = Setup {
    brokers: 1,
    store: Store::Embedded,
    kafka_nodes: 0,
    reach: Reach::Direct,
    has_quick_leases: false,
    is_shared: false,
    warm_up: None,
    has_competitors: false,
    seconds: 2,
};
const COMPARED: Setup = Setup { has_competitors: true, ..EMBEDDED };
const SUSTAINED: Setup = Setup { seconds: 30, ..EMBEDDED };
const BRIDGED: Setup = Setup { kafka_nodes: 1, ..EMBEDDED };
const NO_SERVERS: Setup = Setup { brokers: 0, ..EMBEDDED };
const ONLY_KAFKA: Setup = Setup { kafka_nodes: 1, ..NO_SERVERS };
const ONE_GROUP: Setup = Setup { store: kafka(2, 1), ..BRIDGED };
const ONE_PARTITION: Setup = Setup { store: kafka(1, 1), ..BRIDGED };
const STANDALONE_ON_KAFKA: Setup = Setup { store: kafka(32, 16), ..BRIDGED };
const ONE_NODE: Setup =
    Setup { store: kafka(32, 16), is_shared: true, warm_up: Some(durable(1_000)), seconds: 5, ..BRIDGED };
const ONE_NODE_CLUSTER: Setup = Setup { brokers: 3, ..ONE_NODE };
const DELAYED: Setup = Setup { kafka_nodes: 3, reach: Reach::Delayed, ..ONE_NODE };
const DELAYED_CLUSTER: Setup = Setup { brokers: 3, ..DELAYED };
const DELAYED_BRIDGE: Setup = Setup { store: Store::Embedded, ..DELAYED };
const REPLICATED: Setup =
    Setup { kafka_nodes: 3, warm_up: Some(saturated(1).persistent()), ..ONE_NODE_CLUSTER };
/// Quick Leases halve the wait for equal shares.
const CLUSTER: Setup =
    Setup { brokers: 3, store: kafka(8, 6), has_quick_leases: true, is_shared: true, ..BRIDGED };

const fn kafka(partitions: u16, groups: u16) -> Store {
    Store::Kafka { partitions, groups }
}

const fn database(kind: Kind, brokers: u16) -> Setup {
    Setup { brokers, store: Store::Database(kind), is_shared: true, ..EMBEDDED }
}

const fn durable(per_second: u32) -> Pairs {
    paced(per_second).persistent()
}

pub(crate) fn all() -> Vec<Workload> {
    let large = Setup { brokers: 24, store: kafka(scale::GROUPS, scale::GROUPS), ..BRIDGED };
    let sections = [
        (Tier::Default, single_broker()),
        (Tier::Default, kafka_and_clusters()),
        (Tier::All, bridges_and_backups()),
        (Tier::All, catch_ups()),
        (Tier::All, old_backlogs()),
        (Tier::All, stores()),
        (Tier::All, features()),
        (Tier::All, instructions()),
        (Tier::Only, vec![row("scale", large, scale::cluster(250_000)).runs(1)]),
    ];
    sections.into_iter().flat_map(|(tier, rows)| rows.into_iter().map(move |row| row.tier(tier))).collect()
}

fn single_broker() -> Vec<Workload> {
    let to_qos_0 = Pairs { subscription_qos: 0, ..saturated(1) };
    let long_backlog = Backlog { publishers: 20, ..backlog(100, 5_000_000) };
    vec![
        row("50 pairs, QoS 0", COMPARED, saturated(0)),
        row("50 pairs, QoS 1", COMPARED, saturated(1)),
        row("50 pairs, QoS 2", COMPARED, saturated(2)),
        row("50 pairs, QoS 1, persistent", COMPARED, saturated(1).persistent()),
        row("50 pairs, QoS 1 to QoS 0", EMBEDDED, to_qos_0),
        row("50 pairs, QoS 1 to QoS 0, persistent", EMBEDDED, to_qos_0.persistent()),
        row("20,000/s, QoS 1", COMPARED, paced(20_000)),
        row("1,000/s, QoS 1", COMPARED, paced(1_000)),
        row("1,000/s, QoS 1, persistent", COMPARED, durable(1_000)),
        row("fan-in 20,000/s to one persistent session", COMPARED, fan::fan_in(50, 20_000)),
        row("fan-out 2 to 200, 20,000/s", COMPARED, fan::fan_out(2, 100)),
        row("drain of a persistent session", COMPARED, backlog::replay(backlog(1, 500_000))),
        row("start with a long backlog", EMBEDDED, backlog::restart(long_backlog)).runs(1),
        row("5,000 idle connections", COMPARED, memory::connections(5_000)).runs(2),
        row("100,000 sessions away", COMPARED, memory::offline_sessions(100_000)).runs(1),
        row("1,000,000 subscriptions", COMPARED, memory::subscriptions(1_000_000)).runs(1),
        row("1,000,000 retained messages", COMPARED, memory::retained(1_000_000)).runs(1),
        row("sustained QoS 2, persistent", SUSTAINED, memory::peak(saturated(2).persistent())).runs(1),
        row("doors: transports", EMBEDDED, access::transports),
        row("doors: rules", NO_SERVERS, access::cached_check),
        row("doors: logins", EMBEDDED, logins::each_method),
        row("doors: disturbed", EMBEDDED, interference::unruly_clients),
        row("stream, embedded log", EMBEDDED, streams::tidemill(200_000))
            .beside("Valkey", streams::valkey::stream(200_000)),
        row("long history", EMBEDDED, history::forward(10_000_000)).runs(1),
    ]
}

fn kafka_and_clusters() -> Vec<Workload> {
    let delayed = |name, rate| {
        row(name, DELAYED, durable(rate))
            .beside("Native producer alone", producer(Producer::native, rate))
            .beside(LIBRDKAFKA, producer(Producer::librdkafka, rate))
    };
    let replicated =
        |name, pairs: Pairs| row(name, REPLICATED, pairs.warm_up(2_000)).beside(LIBRDKAFKA, pipeline(pairs));
    let failover = backlog::failover(backlog(100_000, 5_000_000));
    vec![
        row("stream on Kafka", ONE_GROUP, streams::tidemill(1_000_000))
            .beside(LIBRDKAFKA, streams::plain_kafka(1_000_000)),
        row("takeover of 100,000 sessions on Kafka", ONE_GROUP, failover).runs(1),
        row("one Kafka node, CPU", ONE_NODE, on_kafka::then_idle(durable(1_000))),
        delayed("delayed Kafka, 1,000/s", 1_000),
        delayed("delayed Kafka, 5,000/s", 5_000),
        row("delayed Kafka, operations", DELAYED, on_kafka::operations),
        row("delayed Kafka, direct bridge", DELAYED_BRIDGE, on_kafka::bridged(paced(5_000).warm_up(2_000))),
        row("cluster, delayed Kafka, 1,000/s", DELAYED_CLUSTER, durable(1_000)),
        row("cluster, delayed Kafka, 5,000/s", DELAYED_CLUSTER, durable(5_000)),
        row("cluster, delayed Kafka, 10,000 sessions", DELAYED_CLUSTER, fleet::sessions).runs(1),
        replicated("cluster, replicated, 1,000/s", durable(1_000)),
        replicated("cluster, replicated, saturated", saturated(1).persistent()),
        row("cluster, three Kafka nodes, highest rate", REPLICATED, on_kafka::highest_rate).runs(1),
        row("cluster, one Kafka node, QoS 2", ONE_NODE_CLUSTER, on_kafka::each_qos(durable(500))),
        row("cluster, 50 pairs, QoS 0", CLUSTER, cluster::hop(saturated(0))),
        row("cluster, 50 pairs, QoS 1", CLUSTER, cluster::hop(saturated(1))),
        row("cluster, 5,000/s, QoS 1", CLUSTER, cluster::hop(paced(5_000))),
        row("cluster, 10,000 route changes/s", CLUSTER, cluster::route_changes(10_000)),
        row("cluster, 100,000 live routes", Setup { is_shared: false, ..CLUSTER }, cluster::routes(100_000))
            .runs(1),
    ]
}

fn bridges_and_backups() -> Vec<Workload> {
    let drain = |name, guarantee| {
        row(name, BRIDGED, bridges::drain(guarantee, 1_000_000))
            .beside(LIBRDKAFKA, bridges::drain_baseline(guarantee, 1_000_000))
    };
    let steps = |name, is_buffered| {
        row(name, BRIDGED, bridges::route(is_buffered, false))
            .named("Plain route")
            .beside("With steps", bridges::route(is_buffered, true))
    };
    let rates = |name, setup| {
        row(name, setup, backup::rates(1)).named("1 GB").beside("10 GB", backup::rates(10)).runs(1)
    };
    vec![
        row("direct bridge", BRIDGED, bridges::direct).beside(LIBRDKAFKA, bridges::direct_baseline),
        drain("bridge buffer drain", AtLeastOnce),
        drain("bridge exactlyOnce drain", ExactlyOnce),
        row("bridge exactlyOnce latency", BRIDGED, bridges::exactly_once)
            .beside(LIBRDKAFKA, bridges::exactly_once_baseline),
        row("inbound bridge", BRIDGED, inbound::bridge).beside(LIBRDKAFKA, inbound::baseline),
        row("frozen bridge target", BRIDGED, bridges::frozen(100_000))
            .beside("Kafka runs", bridges::frozen(0)),
        steps("route steps, direct", false),
        steps("route steps, buffered", true),
        row("MQTT bridge drain", EMBEDDED, mqtt::drain(true, 200_000))
            .beside(MOSQUITTO, mqtt::drain(false, 200_000)),
        rates("backup rates, embedded log", NO_SERVERS),
        row("backup under load, embedded log", NO_SERVERS, backup::latency).runs(1),
        rates("backup rates, one Kafka node", ONLY_KAFKA),
        row("backup under load, one Kafka node", ONLY_KAFKA, backup::latency).runs(1),
        row("backup downtime, 100,000 sessions", ONLY_KAFKA, backup::downtime).runs(1),
    ]
}

fn catch_ups() -> Vec<Workload> {
    let sessions = |name, setup, restarts| {
        row(name, setup, together(Fleet { restarts, ..fleet(5_000, 20) }))
            .named("5,000 sessions")
            .beside("500 sessions", together(Fleet { restarts, ..fleet(500, 20) }))
    };
    let subscribers = |name, setup| {
        row(name, setup, catch_up::subscribers(true))
            .named("Slow")
            .beside("Fast", catch_up::subscribers(false))
    };
    let large =
        |name, setup| row(name, setup, together(Fleet { publishers: 10, ..fleet(100_000, 100) })).runs(1);
    let long =
        |name, setup| row(name, setup, together(Fleet { publishers: 20, ..fleet(1, 50_000_000) })).runs(1);
    let filters = |other_filters| together(Fleet { other_filters, ..fleet(500, 40) });
    vec![
        sessions("catch-up, interleaved, embedded log", EMBEDDED, false),
        sessions("catch-up, after a restart, embedded log", EMBEDDED, true),
        subscribers("catch-up, subscribers, embedded log", EMBEDDED),
        row("catch-up, firmware, embedded log", EMBEDDED, catch_up::firmware),
        row("catch-up, filters", EMBEDDED, filters(999))
            .named("1,000 filters")
            .beside("10 filters", filters(9)),
        large("catch-up, many backlogs, embedded log", EMBEDDED),
        long("catch-up, long backlog, embedded log", EMBEDDED),
        sessions("catch-up, interleaved, Kafka", STANDALONE_ON_KAFKA, false),
        sessions("catch-up, after a restart, Kafka", STANDALONE_ON_KAFKA, true),
        subscribers("catch-up, subscribers, Kafka", STANDALONE_ON_KAFKA),
        row("catch-up, firmware, Kafka", STANDALONE_ON_KAFKA, catch_up::firmware),
        large("catch-up, many backlogs, Kafka", STANDALONE_ON_KAFKA),
        long("catch-up, long backlog, Kafka", STANDALONE_ON_KAFKA),
        row(
            "catch-up, firmware, three brokers",
            Setup { is_shared: false, ..CLUSTER },
            catch_up::cluster_firmware,
        ),
        sessions("catch-up, interleaved, one Kafka partition", ONE_PARTITION, false),
        large("catch-up, many backlogs, one Kafka partition", ONE_PARTITION),
    ]
}

fn old_backlogs() -> Vec<Workload> {
    let replay = |name, setup, fleet| {
        row(name, setup, together(Fleet { is_old: true, ..fleet }))
            .named("Moved")
            .beside("Not moved", together(fleet))
            .runs(1)
    };
    let (many, long) = (fleet(5_000, 100), Fleet { publishers: 20, ..fleet(1, 2_000_000) });
    vec![
        row("old backlogs, abandoned sessions, embedded log", EMBEDDED, abandoned::stored_bytes).runs(1),
        replay("old backlogs, many sessions, embedded log", EMBEDDED, many),
        replay("old backlogs, one session, embedded log", EMBEDDED, long),
        row("old backlogs, abandoned sessions, Kafka", STANDALONE_ON_KAFKA, abandoned::stored_bytes).runs(1),
        replay("old backlogs, many sessions, Kafka", STANDALONE_ON_KAFKA, many),
        replay("old backlogs, one session, Kafka", STANDALONE_ON_KAFKA, long),
    ]
}

fn stores() -> Vec<Workload> {
    vec![
        row("store, Valkey, brokers", database(Kind::Valkey, 3), cluster::on_database),
        row("store, Valkey, log", database(Kind::Valkey, 0), store_log::compare),
        row("store, PostgreSQL, brokers", database(Kind::Postgres, 3), cluster::on_database),
        row("store, PostgreSQL, log", database(Kind::Postgres, 0), store_log::compare),
        row("store, HBase, brokers", database(Kind::Hbase, 3), cluster::on_database),
        row("store, HBase, log", database(Kind::Hbase, 0), store_log::compare),
        row("store, fleet", EMBEDDED, fleet::traffic)
            .named("Embedded")
            .on("Kafka", Setup { warm_up: None, ..REPLICATED }, fleet::traffic)
            .on("Valkey", database(Kind::Valkey, 3), fleet::traffic)
            .on("PostgreSQL", database(Kind::Postgres, 3), fleet::traffic)
            .on("HBase", database(Kind::Hbase, 3), fleet::traffic)
            .runs(1),
    ]
}

fn features() -> Vec<Workload> {
    let acl = |name, rule| {
        row(name, EMBEDDED, access::large_acl(rule, 100))
            .named("100 rules")
            .beside("10,000 rules", access::large_acl(rule, 10_000))
    };
    vec![
        acl("large ACLs, Mosquitto format", "topic t/N"),
        acl("large ACLs, topics", "- {allow: all, topics: t/N}"),
        acl("large ACLs, client IDs", "- {allow: all, clientIds: cN, topics: t/N}"),
        acl("large ACLs, same regex", r"- {allow: all, userRegex: '^site00099-\w+$', topics: t/N}"),
        acl("large ACLs, distinct regexes", r"- {allow: all, userRegex: '^siteN-\w+$', topics: t/N}"),
        row("backward reads", EMBEDDED, history::backward(false))
            .named("Embedded log")
            .beside("Archive", history::backward(true))
            .runs(1),
        row("stored users", EMBEDDED, logins::stored_users(1_000_000)).runs(1),
        row("tenants", EMBEDDED, interference::tenants).runs(10),
        row("client events", EMBEDDED, logins::client_events(false))
            .named("Without events")
            .beside("With events", logins::client_events(true))
            .runs(5),
    ]
}

fn instructions() -> Vec<Workload> {
    let count = |name, batches: Batches| row(name, EMBEDDED, batches).runs(1);
    let qos_0 = Batches { qos: 0, size: 100, count: 200, topics: 1, subscribers: 1, persistent: false };
    let qos_1 = Batches { qos: 1, size: 20, ..qos_0 };
    let fan_out = Batches { subscribers: 20, count: 50, ..qos_0 };
    vec![
        count("instructions, QoS 0", qos_0),
        count("instructions, QoS 1", qos_1),
        count("instructions, QoS 1, persistent session", Batches { persistent: true, ..qos_1 }),
        count("instructions, QoS 0, single messages", Batches { size: 1, count: 2_000, ..qos_0 }),
        count("instructions, QoS 1, single messages", Batches { size: 1, count: 2_000, ..qos_1 }),
        count("instructions, QoS 0, 100 topics", Batches { topics: 100, ..qos_0 }),
        count("instructions, QoS 1, 100 topics", Batches { topics: 100, ..qos_1 }),
        count("instructions, QoS 0, 5,000 topics", Batches { topics: 5_000, ..qos_0 }),
        count("instructions, QoS 0, 20 subscribers", fan_out),
        count("instructions, QoS 0, 20 subscribers, 100 topics", Batches { topics: 100, ..fan_out }),
    ]
}
