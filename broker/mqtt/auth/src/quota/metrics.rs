//! The metrics of tenants.

use prometheus::{
    IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Registry, register_int_counter_vec_with_registry,
    register_int_gauge_vec_with_registry,
};
use tidemill_contract::config::Quotas;

#[derive(Clone)]
pub(crate) struct QuotaMetrics {
    gauges: [IntGaugeVec; 3],
    published: [IntCounterVec; 2],
    quota: IntGaugeVec,
    pub(super) exceeded: IntCounterVec,
}

pub(super) struct TenantMetrics {
    pub(super) connections: IntGauge,
    pub(super) sessions: IntGauge,
    pub(super) retained_bytes: IntGauge,
    pub(super) published: [IntCounter; 2],
    pub(super) all: QuotaMetrics,
}

impl QuotaMetrics {
    pub(crate) fn register(registry: &Registry) -> prometheus::Result<Self> {
        let gauge = |name, help, labels| register_int_gauge_vec_with_registry!(name, help, labels, registry);
        let counter =
            |name, help, labels| register_int_counter_vec_with_registry!(name, help, labels, registry);
        let (tenant, both) = (&["tenant"][..], &["tenant", "quota"][..]);
        Ok(Self {
            gauges: [
                gauge("tidemill_tenant_connections", "Connected clients of a tenant on this broker", tenant)?,
                gauge(
                    "tidemill_tenant_sessions",
                    "Persistent sessions of a tenant that this broker owns",
                    tenant,
                )?,
                gauge(
                    "tidemill_tenant_retained_bytes",
                    "Memory of all retained messages of a tenant",
                    tenant,
                )?,
            ],
            published: [
                counter("tidemill_tenant_publishes_total", "Messages from the clients of a tenant", tenant)?,
                counter("tidemill_tenant_publish_bytes_total", "Bytes of the messages of a tenant", tenant)?,
            ],
            quota: gauge("tidemill_tenant_quota", "Configured quota for the whole cluster", both)?,
            exceeded: counter(
                "tidemill_tenant_quota_exceeded_total",
                "Rejections and delays at a quota",
                both,
            )?,
        })
    }

    pub(super) fn of(&self, tenant: &str) -> TenantMetrics {
        let [connections, sessions, retained_bytes] =
            self.gauges.each_ref().map(|gauge| gauge.with_label_values(&[tenant]));
        let published = self.published.each_ref().map(|counter| counter.with_label_values(&[tenant]));
        TenantMetrics { connections, sessions, retained_bytes, published, all: self.clone() }
    }

    pub(crate) fn remove(&self, tenant: &str) {
        self.gauges.iter().for_each(|gauge| drop(gauge.remove_label_values(&[tenant])));
        self.published.iter().for_each(|counter| drop(counter.remove_label_values(&[tenant])));
        Quotas::default().by_key().iter().for_each(|(key, _)| self.remove_quota(tenant, key));
    }

    fn remove_quota(&self, tenant: &str, key: &str) {
        drop(self.quota.remove_label_values(&[tenant, key]));
        drop(self.exceeded.remove_label_values(&[tenant, key]));
    }
}

impl TenantMetrics {
    pub(super) fn set_quotas(&self, tenant: &str, quotas: &Quotas) {
        for (key, value) in quotas.by_key() {
            let Some(value) = value else {
                self.all.remove_quota(tenant, key);
                continue;
            };
            self.all.quota.with_label_values(&[tenant, key]).set(value.try_into().unwrap_or(i64::MAX));
            self.all.exceeded.with_label_values(&[tenant, key]);
        }
    }
}
