//! Runs every alert and every dashboard query on a Prometheus that scrapes brokers and the operator.

use super::super::process::Operator;
use super::prometheus::{Prometheus, names_after, scrape_config};
use super::{PATIENCE, World, all_objects, embedded, items, render_chart};
use anyhow::{Context, Result, ensure};
use rcgen::{
    CertificateParams, CertificateRevocationListParams, Issuer, KeyIdMethod, KeyPair, date_time_ymd,
};
use serde_json::{Value, json};
use tidemill_e2e::broker::{Broker, free_port};
use tidemill_e2e::processes::{Infrastructure, Processes, unique};
use tidemill_e2e::raw_client::RawClient;
use tidemill_e2e::site::{HOST, Site};
use tidemill_e2e::stores::{Kind, Topology};
use tidemill_e2e::wait::{until, until_ok};
use tidemill_operator::controller::build::monitoring::build_monitoring;
use tidemill_operator::controller::validate::validate;

const QUEUE_LIMIT: usize = 5;

/// A broker with the embedded log, a TLS listener with a CRL, a stream, backups, and a bridge to itself.
async fn start_embedded(site: &Site) -> Result<Broker> {
    let list = CertificateRevocationListParams {
        this_update: date_time_ymd(2020, 1, 1),
        next_update: date_time_ymd(2120, 1, 1),
        crl_number: 1_u64.into(),
        issuing_distribution_point: None,
        revoked_certs: Vec::new(),
        key_identifier_method: KeyIdMethod::Sha256,
    };
    let (mut authority, key) = (CertificateParams::default(), KeyPair::generate()?);
    authority.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let mut tls = site.listener("mqtts", free_port()?);
    tls["tls"]["caFile"] = json!(site.write("clients.crt", &authority.self_signed(&key)?.pem())?);
    tls["tls"]["crlFile"] =
        json!(site.write("clients.crl", &list.signed_by(&Issuer::new(authority, key))?.pem()?)?);
    let port = free_port()?;
    let remote = json!({"url": format!("mqtt://{HOST}:{port}"), "clientId": "bridge"});
    site.broker(json!({
        "listeners": [site.listener("mqtt", 0), site.listener("mqtt", port), tls],
        "auth": {"anonymous": true},
        "backup": {"url": site.path("backups"), "every": "1h"},
        "sessions": {"queue": {"messages": QUEUE_LIMIT}},
        "streams": [{"name": "readings", "filters": ["live"]}],
        "bridges": [{"name": "copy", "mqtt": remote, "out": [{"filter": "live", "topic": "copy"}]}],
    }))
    .await
}

/// Sends messages to an online subscriber, and `queued` messages to an offline session.
async fn send_traffic(from: &Broker, to: &Broker, queued: usize) -> Result<()> {
    RawClient::leave_session(to.mqtt(), 5, "offline", "queued").await?;
    let mut subscriber = RawClient::subscriber(to.mqtt(), 5, "subscriber", true, "live", 1).await?;
    let (mut publisher, _) = RawClient::connect(from.mqtt(), 5, "publisher", true).await?;
    for _ in 0..queued {
        publisher.publish("queued", b"1", 1, false).await?;
    }
    for _ in 0..10 {
        publisher.publish("live", b"1", 1, false).await?;
        subscriber.next_delivery().await?;
    }
    Ok(())
}

async fn check_alerts(prometheus: &Prometheus, group: &Value, job: &str) -> Result<()> {
    for rule in group["rules"].as_array().context("rules")? {
        let (query, annotations) = (rule["expr"].as_str().unwrap(), rule["annotations"].to_string());
        let labels = names_after(&annotations, "$labels.");
        until_ok(query, PATIENCE, async || prometheus.check_names(query, job, &labels).await).await?;
    }
    Ok(())
}

async fn check_dashboard(prometheus: &Prometheus, config_map: &Value, job: &str) -> Result<()> {
    let file = config_map["data"].as_object().and_then(|files| files.values().next()?.as_str());
    let dashboard: Value = serde_json::from_str(file.context("a dashboard")?)?;
    for panel in dashboard["panels"].as_array().context("panels")?.iter().filter(|it| it["type"] != "row") {
        for target in panel["targets"].as_array().context("queries")? {
            let query = target["expr"].as_str().unwrap().replace("$__rate_interval", "5m");
            let legend = names_after(target["legendFormat"].as_str().unwrap(), "{{");
            until(&query, PATIENCE, || async {
                prometheus.check_names(&query, job, &[]).await?;
                prometheus.expect_series(&query, &legend).await.map(Some)
            })
            .await?;
        }
    }
    // Only the dashboard for users without the operator has this variable.
    let source = include_str!("../../../../../../../deploy/monitoring/dashboard.json");
    let metric = *names_after(source, "label_values(").first().context("the variable job")?;
    until_ok(metric, PATIENCE, async || prometheus.expect_series(metric, &["job"]).await).await
}

async fn check_misspellings_fail(prometheus: &Prometheus, job: &str) -> Result<()> {
    let query = format!(r#"sum by (instance) (tidemill_troubles{{job="{job}", affected!~"clock|memory"}})"#);
    prometheus.check_names(&query, job, &["pod"]).await?;
    for word in ["instance", "troubles", "job", "affected", "memory"] {
        let misspelled = query.replace(word, &format!("{word}x"));
        assert!(prometheus.check_names(&misspelled, job, &[]).await.is_err(), "{misspelled}");
    }
    assert!(prometheus.check_names(&query, job, &["podx"]).await.is_err());
    Ok(())
}

/// The firing alerts. Fails unless Prometheus has evaluated all rules without an error.
async fn firing(prometheus: &Prometheus) -> Result<Vec<Value>> {
    let (data, mut alerts) = (prometheus.get("rules").await?, Vec::new());
    for rule in items(&data["groups"]).flat_map(|group| items(&group["rules"])) {
        ensure!(rule["health"] == "ok", "{rule}");
        alerts.extend(items(&rule["alerts"]).filter(|alert| alert["state"] == "firing").cloned());
    }
    Ok(alerts)
}

#[tokio::test(flavor = "multi_thread")]
async fn all_queries_match_real_metrics_and_a_full_queue_fires_an_alert() -> Result<()> {
    let site = Site::create()?;
    // It starts first, because a broker exports its backlog only after 30 s.
    let single = Box::pin(start_embedded(&site)).await?;
    let database = Box::pin(Kind::Postgres.start(Topology::Single)).await?;
    let infrastructure = Infrastructure::of(vec![database.section("monitoring").into(); 2])?;
    let cluster = Box::pin(Processes::start_in(&unique("monitoring"), infrastructure)).await?;
    cluster.wait_for_balance().await?;
    let world = World::new("queries").await?;
    let operator = Operator::start(&world, "a", &[], true).await?;
    let mut resource = world.store(&embedded(&[])).await?;
    resource.spec.monitoring = serde_json::from_value(all_objects())?;
    let [monitor, rule, dashboard] =
        build_monitoring(&validate(&resource)?).map(|it| it.manifest.unwrap().unwrap());
    let chart = render_chart("tidemill-system", "monitoring").await?;
    // The brokers share one job, so that it has the metrics of both kinds of stores.
    let brokers = [&single].into_iter().chain(&cluster.brokers).enumerate();
    let pods: Vec<_> =
        brokers.map(|(number, broker)| (format!("solo-{number}"), broker.admin().port)).collect();
    let jobs =
        [scrape_config(&monitor, &pods), scrape_config(&chart[0], &[("a".to_owned(), operator.admin_port)])];
    let groups = [&rule["spec"]["groups"][0], &chart[1]["spec"]["groups"][0]];
    let prometheus = Prometheus::start(&site, &jobs, &json!({"groups": groups})).await?;
    let job = format!("tidemill/{}/solo", world.namespace);
    until_ok("the first scrapes", PATIENCE, async || prometheus.expect_series("sum(up) == 4", &[]).await)
        .await?;

    send_traffic(&single, &single, 1).await?;
    send_traffic(&cluster.brokers[0], &cluster.brokers[1], 1).await?;

    check_alerts(&prometheus, groups[0], &job).await?;
    check_alerts(&prometheus, groups[1], "tidemill-operator/tidemill-system/tidemill").await?;
    let readiness = format!(r#"tidemill_operator_cluster_ready{{namespace="{}"}}"#, world.namespace);
    until_ok(&readiness, PATIENCE, async || prometheus.expect_series(&readiness, &[]).await).await?;
    until_ok("misspellings", PATIENCE, async || check_misspellings_fail(&prometheus, &job).await).await?;
    check_dashboard(&prometheus, &dashboard, &job).await?;
    assert_eq!(json!(firing(&prometheus).await?), json!([]));

    send_traffic(&single, &single, 2 * QUEUE_LIMIT).await?;

    let both = || async { Ok(<[Value; 2]>::try_from(firing(&prometheus).await?).ok()) };
    let [acknowledged, alert] = until("two alerts", PATIENCE, both).await?;
    assert_eq!(acknowledged["labels"]["alertname"], "TidemillAcknowledgedMessagesDropped");
    assert_eq!(alert["labels"]["alertname"], "TidemillQueueDroppedMessages");
    assert_eq!(
        alert["annotations"]["description"],
        "A queue on solo-0 has dropped messages with the reason messages."
    );
    drop(operator);
    world.finish().await
}
