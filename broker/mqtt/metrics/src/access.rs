//! Who is let in, refused, closed or denied. Each is counted; the lines about them are limited in rate, for each reason by
//! itself, so that a device in a loop neither fills the log nor hides other causes.

use super::{counter, counter_vec, full_name, gauge};
use parking_lot::Mutex;
use prometheus::{GaugeVec, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts, Registry};
use std::collections::BTreeMap;
use std::fmt::Display;
use std::net::IpAddr;
use std::time::{Duration, Instant};

/// Lines of one kind in one period.
const LINES_MAX: u64 = 20;
const PERIOD: Duration = Duration::from_secs(10);
const TEXT_BYTES_MAX: usize = 256;
/// Leaves space for a remedy after the text of a client.
const DETAIL_BYTES_MAX: usize = 512;

/// A client, as far as it is known.
#[derive(Debug, Clone, Copy)]
pub struct ClientInfo<'a> {
    pub address: IpAddr,
    pub listener: &'a str,
    pub client_id: Option<&'a str>,
    pub user: Option<&'a str>,
}

#[derive(Debug)]
pub struct AccessMetrics {
    refused: IntCounter,
    refusals: IntCounterVec,
    disconnects: IntCounterVec,
    reloads: IntCounterVec,
    pub logins: IntCounterVec,
    pub denied: IntCounterVec,
    pub would_deny: IntCounterVec,
    pub unfit_names: IntCounter,
    too_deep: IntCounter,
    pub delayed: IntCounterVec,
    pub handshakes: IntCounterVec,
    pub pending: IntGauge,
    pub expiry_days: GaugeVec,
    pub taken_names: IntGaugeVec,
    /// For each kind of line: when its period began, and how many were due in it.
    lines: Mutex<BTreeMap<&'static str, (Instant, u64)>>,
}

impl AccessMetrics {
    pub(super) fn register(registry: &Registry) -> Result<Self, prometheus::Error> {
        let by = |label, name, help| counter_vec(registry, name, help, label);
        let expiry = Opts::new(full_name("tls_expiry_days"), "Days until a listener's TLS file expires");
        let expiry_days = GaugeVec::new(expiry, &["listener", "file"])?;
        registry.register(Box::new(expiry_days.clone()))?;
        let taken = Opts::new(full_name("mqtt_user_name_taken"), "An MqttUser has the name of a stored user");
        let taken_names = IntGaugeVec::new(taken, &["hash"])?;
        registry.register(Box::new(taken_names.clone()))?;
        Ok(Self {
            refused: counter(registry, "connections_refused_total", "Connections rejected")?,
            refusals: by("reason", "refusals_total", "Connections rejected, by reason")?,
            disconnects: by("reason", "disconnects_total", "Connections lost, or closed by the broker")?,
            reloads: by("result", "reloads_total", "Reloads of certificate, user and ACL files")?,
            logins: by("source", "logins_total", "Clients authenticated, by authentication source")?,
            denied: by("action", "acl_denied_total", "Requests denied by ACL rules")?,
            would_deny: by(
                "action",
                "acl_would_deny_total",
                "Requests that ACL rules would deny if acl.mode were not report",
            )?,
            unfit_names: counter(
                registry,
                "acl_unfit_names_total",
                "Logins whose username or client id cannot be substituted into an ACL topic filter",
            )?,
            too_deep: counter(registry, "topics_too_deep_total", "Topics and filters with too many levels")?,
            delayed: by("limit", "publishes_delayed_total", "Times that the broker throttled a publisher")?,
            handshakes: by("kind", "tls_handshakes_total", "Completed TLS handshakes with clients")?,
            pending: gauge(registry, "connections_pending", "Connections that are not authenticated yet")?,
            expiry_days,
            taken_names,
            lines: Mutex::default(),
        })
    }

    /// Counts and logs a rejected connection. `reason` is the exact label value.
    pub fn refused(&self, visitor: ClientInfo<'_>, reason: &'static str, detail: &dyn Display) {
        self.refused.inc();
        self.tell(&self.refusals, "client refused", visitor, reason, detail);
    }

    /// A connection has sent no CONNECT in time. It leaves no line: it may be a health check.
    pub fn count_silent(&self) {
        self.refused.inc();
        self.refusals.with_label_values(&["timeout"]).inc();
    }

    /// A connection has ended without a DISCONNECT of its client. `reason` is the exact label value.
    pub fn closed(&self, visitor: ClientInfo<'_>, reason: &'static str, detail: &dyn Display) {
        self.tell(&self.disconnects, "client closed", visitor, reason, detail);
    }

    pub fn count_too_deep(&self) {
        self.too_deep.inc();
    }

    pub fn count_reload(&self, is_used: bool) {
        self.reloads.with_label_values(&[if is_used { "ok" } else { "failed" }]).inc();
    }

    /// If a line of this kind may be written: how many were left out before it.
    pub fn take_line(&self, kind: &'static str) -> Option<u64> {
        let (mut lines, now) = (self.lines.lock(), Instant::now());
        let (since, due) = lines.entry(kind).or_insert((now, 0));
        if now >= *since + PERIOD {
            *since = now;
            return Some(std::mem::replace(due, 1).saturating_sub(LINES_MAX));
        }
        *due += 1;
        (*due <= LINES_MAX).then_some(0)
    }

    fn tell(
        &self,
        counts: &IntCounterVec,
        event: &str,
        visitor: ClientInfo<'_>,
        reason: &'static str,
        detail: &dyn Display,
    ) {
        counts.with_label_values(&[reason]).inc();
        if let Some(left_out) = self.take_line(reason) {
            let ClientInfo { address, listener, client_id, user } = visitor;
            let (client_id, user, detail) =
                (client_id.map(shortened), user.map(shortened), detail.to_string());
            let detail = &detail[..detail.floor_char_boundary(DETAIL_BYTES_MAX)];
            tracing::info!(target: crate::LOG_TARGET, client_id, user, %address, listener, reason, detail, left_out, "{event}");
        }
    }
}

/// As much of a client's text as a line of the log shows.
#[must_use]
pub fn shortened(text: &str) -> &str {
    &text[..text.floor_char_boundary(TEXT_BYTES_MAX)]
}
