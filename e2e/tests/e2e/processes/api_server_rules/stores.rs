//! The rules for `valkey`, `postgres` and `hbase`, and their samples.

use super::*;
use tidemill_e2e::environment::required;
use tidemill_e2e::kubernetes::{kubectl, manifest};
use tidemill_e2e::wait::until_ok;

/// A minimal spec on `store`. The paths of `changes` are relative to its section.
fn spec(store: &str, changes: &[(&str, Value)]) -> Value {
    let section = match store {
        "valkey" => json!({"address": "valkey:6379"}),
        "postgres" => json!({"address": "db-rw:5432", "database": "app", "secretName": "db-app"}),
        _ => json!({"bootstrapServers": "server:16000"}),
    };
    json!({store: changed(section, changes), "sessions": {"queue": {"ageSecs": 60}}, "paused": true})
}

#[tokio::test]
async fn an_incomplete_or_contradictory_database_is_rejected() -> anyhow::Result<()> {
    let clusters = clusters().await?;
    let every_key: Vec<Value> =
        serde_saphyr::from_str(include_str!("../../../../../operator/tests/specs/databases.yaml"))?;
    for spec in &every_key {
        dry_run(&clusters, "database", spec).await.map_err(anyhow::Error::msg)?;
    }

    let sentinel = |address| ("sentinel", json!({"addresses": [address], "primaryName": "main"}));
    let stream = json!([{"name": "chat", "filters": ["chat/#"], "partitions": 9}]);
    let refused = [
        (
            changed(spec("hbase", &[]), &[("valkey", json!({"address": "a:1"}))]),
            "exactly one of kafka, postgres",
        ),
        (
            changed(spec("valkey", &[]), &[("sessions", Value::Null)]),
            "valkey requires sessions.queue.ageSecs",
        ),
        (
            changed(spec("hbase", &[]), &[("streams", stream)]),
            "must not have more partitions than the cluster",
        ),
        (spec("valkey", &[("address", Value::Null)]), "exactly one of address and sentinel"),
        (spec("valkey", &[sentinel("a:26379")]), "exactly one of address and sentinel"),
        (spec("valkey", &[("address", Value::Null), sentinel("no-port")]), "sentinel.addresses[0]"),
        (spec("valkey", &[("address", json!("redis://valkey:6379"))]), "spec.valkey.address"),
        (spec("valkey", &[("username", json!("app"))]), "username requires secretName"),
        (spec("valkey", &[("prefix", json!("{a}"))]), "spec.valkey.prefix"),
        (spec("valkey", &[("durability", json!("server")), ("minReplicas", json!(1))]), "has no effect"),
        (spec("postgres", &[("secretName", Value::Null)]), "set secretName"),
        (spec("postgres", &[("secretName", json!("../a"))]), "spec.postgres.secretName"),
        (spec("postgres", &[("schema", json!("a-b"))]), "spec.postgres.schema"),
        (spec("hbase", &[("partitionGroups", json!(9))]), "partitionGroups must not exceed partitions"),
    ];
    for (spec, words) in &refused {
        assert_refused(&clusters, "refused", spec, words).await;
    }
    Ok(())
}

#[tokio::test]
async fn a_database_keeps_its_kind_name_and_partitions_but_not_its_address() -> anyhow::Result<()> {
    let clusters = clusters().await?;
    let params = PatchParams::apply("tidemill-rules").force();
    for (store, key, address) in [
        ("valkey", "prefix", "address"),
        ("postgres", "schema", "address"),
        ("hbase", "table", "bootstrapServers"),
    ] {
        let named = &format!("{store}-named");
        let with = |key, value| spec(store, &[(key, value)]);
        for (name, spec) in [(store, spec(store, &[])), (named.as_str(), with(key, json!("iot")))] {
            clusters.patch(name, &params, &Patch::Apply(manifest(name, &spec))).await?;
        }

        for (name, key, value) in [
            (store, key, json!("iot")),
            (named.as_str(), key, json!("other")),
            (named.as_str(), key, Value::Null),
            (store, "partitions", json!(64)),
            (store, "partitionGroups", json!(4)),
        ] {
            assert_refused(&clusters, name, &with(key, value), &format!("{key} cannot change")).await;
        }
        let others = ["kafka", "valkey", "postgres", "hbase"].into_iter().filter(|other| *other != store);
        for other in others.map(|other| spec(other, &[])).chain([embedded(&[])]) {
            assert_refused(&clusters, store, &other, "cannot switch to another store").await;
        }
        let moved = spec(store, &[(address, json!("other:1")), ("tls", json!({"secretName": "client"}))]);
        dry_run(&clusters, store, &moved).await.map_err(anyhow::Error::msg)?;

        for name in [store, named.as_str()] {
            clusters.delete(name, &DeleteParams::default()).await?;
        }
    }
    Ok(())
}

#[tokio::test]
async fn the_samples_of_the_databases_are_valid() -> anyhow::Result<()> {
    dry_run_sample(include_str!("../../../../../deploy/samples/valkey.yaml"), 8).await?;
    dry_run_sample(include_str!("../../../../../deploy/samples/valkey-single.yaml"), 4).await?;
    dry_run_sample(include_str!("../../../../../deploy/samples/postgres.yaml"), 4).await?;
    dry_run_sample(include_str!("../../../../../deploy/samples/hbase.yaml"), 1).await
}

#[tokio::test]
async fn the_cloudnativepg_sample_matches_the_definition_of_that_operator() -> anyhow::Result<()> {
    let sample = include_str!("../../../../../deploy/samples/postgres-cnpg.yaml");
    let definition = required("TIDEMILL_E2E_CNPG")?;
    kubectl("apply --server-side -f -", &std::fs::read_to_string(definition)?).await?;

    // The API server needs a moment to serve a new kind.
    until_ok("a valid sample", ESTABLISH_TIMEOUT, async || dry_run_sample(sample, 2).await).await?;

    let misspelled = dry_run_sample(&sample.replace("failoverQuorum", "failoverQuota"), 2).await.unwrap_err();
    assert!(format!("{misspelled:#}").contains("failoverQuota"), "{misspelled:#}");
    Ok(())
}
