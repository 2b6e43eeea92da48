//! `/v1/overview`: the status and the statistics of all brokers.

pub(super) mod history;

use super::AdminState;
use super::query::{Answers, Local, Query};
use super::route::Route;
use axum::Json;
use axum::extract::State;
use axum::http::Method;
use prometheus::proto::{Metric, MetricFamily};
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tidemill_diagnostics::documents::MissingBroker;
use tidemill_diagnostics::documents::overview::{
    BrokerOverview, Counters, Gauges, Histogram, History, Incident, Overview, RecentDrop, Sample,
};
use tidemill_diagnostics::drops::combine;
use tidemill_diagnostics::incidents::{IncidentKind, latest};
use tidemill_runtime::clock::unix_ms;
use tokio::sync::Mutex;

const BACKLOG_WAIT: Duration = Duration::from_millis(500);
/// A count of the backlog visits every queue. It is reused for this multiple of the time that it took.
const BACKLOG_REUSE: u32 = 20;

/// What the overview keeps between requests.
pub(super) struct Statistics {
    started: Instant,
    /// The last count, and until when it is used.
    backlog: Mutex<(u64, Instant)>,
    history: Mutex<VecDeque<Sample>>,
}

impl Statistics {
    pub(super) fn new() -> Self {
        let started = Instant::now();
        Self { started, backlog: Mutex::new((0, started)), history: Mutex::default() }
    }

    async fn backlog(&self, local: &Local) -> u64 {
        let (mut last, now) = (self.backlog.lock().await, Instant::now());
        if let Some(owner) = local.owner.as_ref().filter(|_| now >= last.1) {
            *last = (owner.backlog(BACKLOG_WAIT).await, now + now.elapsed() * BACKLOG_REUSE);
        }
        last.0
    }
}

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::new(Method::GET, "/v1/overview", show, "getOverview", "Get the status of all brokers")
            .json::<Overview>(200, "The status and the statistics of each broker."),
        Route::new(
            Method::GET,
            "/v1/overview/history",
            history::show,
            "getOverviewHistory",
            "Get the statistics of the last hour",
        )
        .json::<History>(200, "The samples of each broker."),
    ]
}

async fn show(State(state): State<Arc<AdminState>>) -> Json<Overview> {
    let Answers { answers, mut missing } = state.brokers().ask_all(&OverviewQuery {}).await;
    let (mut brokers, mut drops, mut incidents) = (Vec::new(), Vec::new(), Vec::new());
    for (member, answer) in answers {
        match answer {
            Some(report) => {
                brokers.push(report.overview);
                drops.extend(report.drops);
                incidents.extend(report.incidents);
            }
            None => missing.push(MissingBroker {
                broker: member.to_string(),
                reason: "is starting or stopping".to_owned(),
            }),
        }
    }
    let cluster = state.parts.config.borrow().cluster.0.clone();
    Json(Overview {
        cluster,
        broker: state.brokers().local().parts.own.id.to_string(),
        partition_groups: state.parts.partitioning.group_count(),
        brokers,
        missing,
        drops: combine(drops),
        incidents: latest(incidents),
    })
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct OverviewQuery {}

#[derive(Serialize, Deserialize)]
pub(super) struct Report {
    #[serde(flatten)]
    overview: BrokerOverview,
    drops: Vec<RecentDrop>,
    incidents: Vec<Incident>,
}

impl Query for OverviewQuery {
    const NAME: &'static str = "overview";
    const TIMEOUT: Duration = Duration::from_secs(3);
    type Answer = Option<Report>;

    async fn answer(self, local: &Local) -> Self::Answer {
        let state = local.admin()?;

        let Json(status) = super::status(State(Arc::clone(&state))).await;
        let metrics = Snapshot([state.parts.metrics.registry().gather(), prometheus::gather()].concat());
        let sample = sample(&state, &metrics).await;
        let drops = state.parts.metrics.diagnostics().drops.recent(&status.member, unix_ms());
        let incidents = &state.parts.metrics.diagnostics().incidents;
        if let Some(store) = &status.store
            && let Some(time) =
                store.last_loss.as_ref().and_then(|loss| loss.time.parse::<jiff::Timestamp>().ok())
        {
            incidents.record(
                IncidentKind::STORE_DATA_LOST,
                Some(&store.kind),
                time.as_millisecond().unsigned_abs(),
            );
        }
        let incidents = incidents.recent(&status.member, unix_ms());
        let overview = BrokerOverview {
            status,
            uptime_ms: sample.uptime_ms,
            counters: sample.counters,
            gauges: Gauges {
                subscriptions: metrics.sum("tidemill_live_subscriptions"),
                sessions: sample.sessions,
                backlog: sample.backlog,
                retained: metrics.sum("tidemill_retained_messages"),
                memory_bytes: metrics.sum("process_resident_memory_bytes"),
            },
            acknowledgement_latency: sample.acknowledgement_latency,
            delivery_latency: sample.delivery_latency,
            bridges: state.parts.bridges.statuses(),
        };
        Some(Report { overview, drops, incidents })
    }
}

async fn sample(state: &AdminState, metrics: &Snapshot) -> Sample {
    let cpu = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
    Sample {
        time_ms: unix_ms(),
        connections: state.parts.metrics.connections(),
        uptime_ms: state.statistics.started.elapsed().as_millis() as u64,
        counters: Counters {
            connections_opened: metrics.sum("tidemill_connections_opened_total"),
            messages_received: metrics.sum("tidemill_messages_received_total"),
            messages_sent: metrics.sum("tidemill_messages_sent_total"),
            messages_dropped: metrics.sum("tidemill_messages_dropped_total")
                + metrics.sum("tidemill_queue_dropped_messages_total"),
            bytes_received: metrics.sum("tidemill_bytes_received_total"),
            bytes_sent: metrics.sum("tidemill_bytes_sent_total"),
            cpu_ms: Duration::try_from(cpu).unwrap_or_default().as_millis() as u64,
        },
        acknowledgement_latency: metrics.histogram("tidemill_publish_acknowledge_seconds"),
        delivery_latency: metrics.histogram("tidemill_delivery_seconds"),
        sessions: metrics.sum("tidemill_owner_sessions"),
        backlog: state.statistics.backlog(state.brokers().local()).await,
    }
}

struct Snapshot(Vec<MetricFamily>);

impl Snapshot {
    fn series(&self, name: &str) -> &[Metric] {
        self.0.iter().find(|family| family.name() == name).map_or(&[], MetricFamily::get_metric)
    }

    /// The sum of a counter or a gauge over all labels.
    fn sum(&self, name: &str) -> u64 {
        let value = |series: &Metric| series.get_counter().get_value() + series.get_gauge().get_value();
        self.series(name).iter().map(value).sum::<f64>() as u64
    }

    fn histogram(&self, name: &str) -> Histogram {
        let histogram = self.series(name).first().map(Metric::get_histogram);
        let buckets = histogram.iter().flat_map(|histogram| histogram.get_bucket());
        let (bounds_micros, cumulative_counts) = buckets
            .map(|bucket| ((bucket.upper_bound() * 1e6).round() as u64, bucket.cumulative_count()))
            .unzip();
        Histogram {
            bounds_micros,
            cumulative_counts,
            count: histogram.map_or(0, |histogram| histogram.get_sample_count()),
        }
    }
}
