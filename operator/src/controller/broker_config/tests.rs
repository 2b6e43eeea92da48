mod keys;

use super::hash::config_hash;
use super::*;
use crate::controller::fixtures::{
    chosen_access_cluster, chosen_database_clusters, chosen_embedded_cluster, chosen_kafka_cluster,
    chosen_producer_clusters, chosen_streams_cluster, chosen_token_cluster, chosen_trusting_cluster,
    embedded_cluster, kafka_cluster, samples, with,
};
use crate::controller::validate::validate;
use serde_json::json;
use std::collections::BTreeSet;
use tidemill_crds::MqttCluster;

#[test]
fn the_file_reads_back_as_the_config_it_was_made_from() {
    let chosen =
        [chosen_access_cluster(), chosen_kafka_cluster(), chosen_token_cluster(), chosen_embedded_cluster()];
    for cluster in
        chosen.into_iter().chain([kafka_cluster(), embedded_cluster()]).chain(chosen_database_clusters())
    {
        let cluster = validate(&cluster).unwrap();
        let file = config_yaml(&cluster.config);

        let mut read: Config = serde_saphyr::from_str(&file).unwrap();

        // The file leaves this address to the broker, whose default includes IPv6.
        if let Some(peers) = &mut read.peers {
            peers.address = peers.address.replace("[::]", "0.0.0.0");
        }
        assert_eq!(read, cluster.config, "{file}");
    }
}

#[test]
fn a_default_is_not_written_and_a_choice_is() {
    let mut cluster = kafka_cluster();
    let plain = config_document(&validate(&cluster).unwrap().config);
    cluster.spec.limits = Some(config::Limits { in_flight: 7, ..config::Limits::default() });
    cluster.spec.mqtt = Some(config::Mqtt {
        maximum_keep_alive_secs: Some(60),
        response_information: Some("answers/{clientId}".into()),
        check_payload_format: true,
        sys_interval_secs: 0,
    });
    let chosen = config_document(&validate(&cluster).unwrap().config);

    assert_eq!((plain.get("limits"), plain.get("mqtt")), (None, None));
    assert_eq!(chosen["limits"], json!({"inFlight": 7}));
    assert_eq!(
        chosen["mqtt"],
        json!({
            "maximumKeepAliveSecs": 60,
            "responseInformation": "answers/{clientId}",
            "checkPayloadFormat": true,
            "sysIntervalSecs": 0,
        })
    );
    assert_eq!(plain["kafka"]["partitions"], 32, "fixed numbers are written even where they are the default");
}

#[test]
fn the_groups_are_written_also_where_they_follow_the_partitions() {
    for (partitions, wanted, written) in
        [(32, None, 16), (8, None, 8), (64, None, 16), (32, Some(16), 16), (8, Some(3), 3)]
    {
        let (mut shared, mut alone) = (kafka_cluster(), embedded_cluster());
        let kafka = shared.spec.kafka.as_mut().unwrap();
        (kafka.partitions, kafka.partition_groups) = (partitions, wanted);
        let embedded = alone.spec.embedded.as_mut().unwrap();
        (embedded.partitions, embedded.partition_groups) = (partitions, wanted);

        for (cluster, section) in [(shared, "kafka"), (alone, "embedded")] {
            let document = config_document(&validate(&cluster).unwrap().config);
            assert_eq!(document[section]["partitions"], partitions);
            assert_eq!(document[section]["partitionGroups"], written, "{section} {partitions} {wanted:?}");
        }
    }
}

#[test]
fn another_limit_is_another_hash() {
    let mut cluster = kafka_cluster();
    let before = config_hash(&validate(&cluster).unwrap().config);
    cluster.spec.limits = Some(config::Limits { in_flight: 7, ..config::Limits::default() });

    assert_ne!(before, config_hash(&validate(&cluster).unwrap().config));
}

fn chosen_failover_cluster() -> MqttCluster {
    let drain = json!({"delaySecs": 0, "connectionsPerSecond": 50, "timeoutSecs": 600, "rebalance": false});
    let membership = json!({"onCoordinationLoss": "disconnect", "holdLimitSecs": 600});
    with(kafka_cluster(), json!({"drain": drain, "membership": membership}))
}

fn chosen_openssl_cluster() -> MqttCluster {
    let mut cluster = chosen_access_cluster();
    cluster.spec.listeners[0].tls.as_mut().unwrap().library = Some(tidemill_crds::TlsLibrary::Openssl);
    cluster
}

fn chosen_devices_cluster() -> MqttCluster {
    let listener = json!({"name": "devices", "port": 1883, "anonymous": true,
        "ignoreCredentials": true, "tcpKeepAliveSecs": 30});
    with(kafka_cluster(), json!({"listeners": [listener]}))
}

fn chosen_bridges_cluster() -> MqttCluster {
    let spec = serde_saphyr::from_str(include_str!("../../../tests/specs/bridges.yaml")).unwrap();
    with(kafka_cluster(), spec)
}

/// Clusters with AWS IAM and with SASL extensions, for both the store and a bridge.
fn managed_kafka_clusters() -> [MqttCluster; 2] {
    let iam = json!({"mechanism": "AWS_MSK_IAM", "region": "eu-west-1", "secretName": "aws"});
    let mut oauth = spec_document(&chosen_token_cluster())["kafka"]["sasl"].take();
    oauth["extensions"] = json!({"logicalCluster": "lkc-1"});
    oauth["allowPlaintext"] = json!(true);
    [iam, oauth].map(|sasl| {
        let kafka = json!({"bootstrapServers": "kafka:9098", "tls": {}, "sasl": sasl});
        let bridge = json!({"name": "data", "kafka": kafka, "out": [{"filter": "a", "topic": "a"}]});
        with(kafka_cluster(), json!({"kafka": kafka, "bridges": [bridge]}))
    })
}

#[test]
fn the_store_and_a_bridge_read_the_aws_key_from_the_secret() {
    let config = validate(&managed_kafka_clusters()[0]).unwrap().config;
    let written = keys::values(&config_document(&config));

    assert_eq!(written["kafka.sasl.credentialsFile"], ["/etc/tidemill-kafka/credentials"]);
    assert!(written.contains_key("bridges[].kafka.sasl.credentialsFile"));
}

fn managed_database_clusters() -> [MqttCluster; 3] {
    let url = json!({"secretName": "database", "key": "uri"});
    let tls = json!({"caSecretName": "ca", "verifyHostname": false});
    let bridge = json!({
        "name": "hub", "keptBytes": 1_000, "mqtt": {"url": "mqtt://hub", "clientId": "site"},
        "out": [{"filter": "a", "topic": "b", "held": true}], "whenKeptFull": "wait",
    });
    [
        json!({"postgres": {"urlFrom": url, "durability": "server", "tls": tls}, "bridges": [bridge]}),
        json!({"valkey": {"urlFrom": url, "tls": tls}, "sessions": {"queue": {"ageSecs": 60}}}),
        json!({"hbase": {"bootstrapServers": "hbase:16000", "tls": tls}}),
    ]
    .map(|spec| {
        let mut cluster = with(kafka_cluster(), spec);
        cluster.spec.kafka = None;
        cluster
    })
}

#[test]
fn a_database_url_comes_from_the_mounted_secret() {
    for (cluster, key) in managed_database_clusters().iter().zip(["postgres.urlFile", "valkey.urlFile"]) {
        let cluster = validate(cluster).unwrap();
        assert_eq!(
            keys::values(&config_document(&cluster.config))[key],
            ["/etc/tidemill-secrets/database/uri"]
        );
        assert!(cluster.store_mounts.keys[&access::Source::Secret("database".to_owned())].contains("uri"));
    }
}

/// Both LDAP modes, together with the JWT and HTTP values that are not strings.
fn ldap_clusters() -> [MqttCluster; 2] {
    let file = |key: &str| json!({"secretName": "directory", "key": key});
    let search = json!({
        "url": "ldap://ldap.example", "startTls": true, "caFile": file("ca.crt"), "timeoutSecs": 2,
        "baseDn": "o=a", "bindDn": "cn=broker,o=a", "bindPasswordFile": file("password"),
        "userAttribute": "cn", "filter": "(ou=mqtt)", "connections": 4,
    });
    let jwt = json!({"secretFile": file("hmac"), "secretBase64": true, "claims": {"aud": ["a", "b"]}});
    let http = json!({"login": {"url": "https://users.example", "body": {"user": {"name": "${username}"}}}});
    [search, json!({"url": "ldaps://ldap.example", "userDn": "uid=${username},o=a"})].map(|ldap| {
        with(kafka_cluster(), json!({"auth": {"anonymous": true, "ldap": ldap, "jwt": jwt, "http": http}}))
    })
}

#[test]
fn ldap_files_come_from_the_mounted_secret() {
    let written = keys::values(&config_document(&validate(&ldap_clusters()[0]).unwrap().config));

    assert_eq!(written["auth.ldap.bindPasswordFile"], ["/etc/tidemill-secrets/directory/password"]);
    assert_eq!(written["auth.ldap.caFile"], ["/etc/tidemill-secrets/directory/ca.crt"]);
}

fn chosen_diagnostics_cluster() -> MqttCluster {
    let file = |key: &str| json!({"secretName": "support", "key": key});
    let spec = json!({
        "admin": {"anonymous": true, "readOnlyTokenFile": file("token"), "jwt": {
            "header": "X-Token",
            "jwksUrl": "https://issuer.example", "caFile": file("ca.crt"), "claims": {"aud": "console"},
            "userClaim": "email", "roleClaim": "groups", "roles": {"admin": ["a"], "readOnly": ["b"]},
        }},
        "diagnostics": {"eventBytes": 100_000, "messageBytes": 200_000},
        "backup": {
            "url": "s3://bucket", "endpoint": "https://s3.example", "region": "eu", "credentialsFile": file("token"),
            "every": "6h", "keep": 3, "bytesPerSecond": 2_000_000,
        },
        "tracing": {"otlp": {
            "endpoint": "https://collector.example", "headersFile": file("headers"), "caFile": file("ca.crt"),
            "sampleRatio": 0.000_001, "spansPerSecond": 10,
        }},
    });
    with(kafka_cluster(), spec)
}

#[test]
fn the_read_only_token_and_the_tracing_files_come_from_the_mounted_secret() {
    let cluster = validate(&chosen_diagnostics_cluster()).unwrap();
    let read: Config = serde_saphyr::from_str(&config_yaml(&cluster.config)).unwrap();
    let secret = access::Source::Secret("support".to_owned());

    assert_eq!(read.tracing, cluster.config.tracing);
    let otlp = read.tracing.otlp.unwrap();
    let keys = ["token", "headers", "ca.crt"];
    assert_eq!(
        [read.admin.read_only_token_file, otlp.headers_file, otlp.ca_file],
        keys.map(|key| Some(secret.path(key)))
    );
    assert_eq!(cluster.mounts.keys[&secret], keys.map(str::to_owned).into());
}

#[test]
fn a_listener_named_console_is_rejected_only_with_a_read_only_token() {
    let mut cluster = chosen_diagnostics_cluster();
    cluster.spec.listeners[0].name = "console".to_owned();
    assert!(validate(&cluster).unwrap_err().to_string().contains("rename the listener"));

    cluster.spec.admin = None;
    assert_eq!(validate(&cluster).err(), None);
}

fn spec_document(cluster: &MqttCluster) -> Value {
    serde_json::to_value(&cluster.spec).unwrap()
}

#[test]
fn every_choice_of_the_user_is_in_the_file_under_its_key() {
    let mut shared = keys::shared_keys();
    // The spec has the types of the config file for these sections, so it is serialized with their defaults.
    let sections =
        ["diagnostics.", "embedded.", "limits.", "membership.", "mqtt.", "sessions.", "sharedSubscriptions."];
    shared.retain(|key| !sections.iter().any(|section| key.starts_with(section)));
    let mut chosen = BTreeSet::new();
    for cluster in [
        chosen_access_cluster(),
        chosen_tenants_cluster(),
        chosen_routes_cluster(),
        chosen_trusting_cluster(),
        chosen_openssl_cluster(),
        chosen_devices_cluster(),
        chosen_diagnostics_cluster(),
        chosen_streams_cluster(),
        chosen_bridges_cluster(),
        chosen_kafka_cluster(),
        chosen_token_cluster(),
        chosen_embedded_cluster(),
        chosen_failover_cluster(),
    ]
    .into_iter()
    .chain(chosen_producer_clusters())
    .chain(chosen_database_clusters())
    .chain(managed_kafka_clusters())
    .chain(ldap_clusters())
    .chain(managed_database_clusters())
    {
        let validated = validate(&cluster).unwrap();
        assert_eq!(validated.bridges.rejection, None);
        // Streams have a file of their own.
        let config = Config { streams: validated.streams.definitions, ..validated.config };
        let written = keys::values(&config_document(&config));
        for (key, choice) in keys::values(&spec_document(&cluster)) {
            if shared.contains(&key) {
                // A placeholder is filled in by each pod.
                if choice != ["{zone}"] {
                    assert_eq!(written.get(&key), Some(&choice), "{key}");
                }
                chosen.insert(key);
            }
        }
    }

    // It reaches the brokers as an environment variable.
    chosen.insert("allowRollback".to_owned());
    assert_eq!(chosen, shared, "the fixtures choose something at every key");
}

#[test]
fn a_number_below_what_the_definition_allows_is_refused_with_its_key() {
    let (shared, schema) = (keys::shared_keys(), keys::spec_schema());
    let minimum_of = |key: &str| {
        let path = key.replace("[]", "/items").replace('.', "/properties/");
        schema.pointer(&format!("/properties/{path}"))?.get("minimum")?.as_i64()
    };
    let mut refused = 0;
    for cluster in [
        chosen_access_cluster(),
        chosen_kafka_cluster(),
        chosen_diagnostics_cluster(),
        chosen_embedded_cluster(),
        chosen_failover_cluster(),
    ]
    .into_iter()
    .chain(chosen_database_clusters())
    {
        for key in keys::values(&spec_document(&cluster)).into_keys().filter(|key| shared.contains(key)) {
            let Some(minimum) = minimum_of(&key).filter(|minimum| *minimum > 0) else { continue };
            let mut document = serde_json::to_value(&cluster).unwrap();
            *document.pointer_mut(&format!("/spec/{}", key.replace('.', "/"))).unwrap() =
                (minimum - 1).into();

            let refusal = validate(&serde_json::from_value(document).unwrap()).unwrap_err().to_string();

            assert!(refusal.contains(key.rsplit('.').next().unwrap()), "{key}: {refusal}");
            refused += 1;
        }
    }
    assert!(refused > 40, "{refused}");
}

#[test]
fn every_sample_is_a_cluster_that_can_be_built() {
    let known = keys::resource_keys();
    for (path, mut document) in samples() {
        for key in keys::values(&document["spec"]).keys() {
            assert!(known.contains_key(key), "{path}: {key} is no key");
        }
        for (key, value) in [("namespace", "messaging"), ("uid", "11111111-2222-3333-4444-555555555555")] {
            document["metadata"][key] = value.into();
        }

        let refusal = validate(&serde_json::from_value(document).unwrap()).err();

        assert_eq!(refusal, None, "{path}");
    }
}

fn chosen_tenants_cluster() -> tidemill_crds::MqttCluster {
    let quotas = json!({
        "connections": 1, "connectionsPerUser": 2, "sessions": 3,
        "publishesPerSecond": 4, "publishBytesPerSecond": 5, "retainedBytes": 6,
    });
    let spec = json!({
        "listeners": [{"name": "mqtt", "port": 1883, "proxyProtocol": true, "trustAllProxies": true}],
        "auth": {
            "anonymous": true, "storedUsers": true,
            "jwt": {"jwksUrl": "https://issuer.example", "anyAudience": true, "tenantClaim": "org", "methods": ["JWT"]},
        },
        "tenants": [{
            "name": "a", "users": ["a-*"], "listeners": ["mqtt"], "isolated": true, "quotas": quotas,
            "queue": {"messages": 7, "bytes": 8, "ageSecs": 9},
        }],
        "streams": [{"name": "s", "tenant": "a", "filters": ["#"]}],
        "bridges": [{"name": "b", "tenant": "a", "kafka": {}, "out": [{"filter": "#", "topic": "t"}]}],
    });
    with(kafka_cluster(), spec)
}

fn chosen_routes_cluster() -> tidemill_crds::MqttCluster {
    let tls = json!({"caSecretName": "ca", "secretName": "client"});
    let basic =
        json!({"url": "https://a.example", "username": "u", "passwordSecretName": "login", "tls": tls});
    let bearer = json!({"url": "https://a.example", "tokenSecretName": "login"});
    let batched = json!({
        "url": "https://a.example", "tokenSecretName": "login",
        "headers": {"a": "b"}, "batch": {"messages": 2, "bytes": 3},
    });
    let inline = json!({"format": "protobuf", "schema": "message M {}", "imports": {"n.proto": "message N {}"}, "message": "M"});
    let kafka = |name: &str, registry, encode| {
        let route = |key: &str| {
            json!([{
                key: "a", "topic": "b", "decode": inline, "when": "true", "each": "[{}]", "value": "item", "encode": encode,
            }])
        };
        json!({
            "name": name, "kafka": {}, "buffer": {}, "schemaRegistry": registry,
            "out": route("filter"), "in": route("from"), "expect": [{"out": {"topic": "a"}, "gives": {"values": ["{}"]}}],
        })
    };
    let http = |name: &str, http| json!({"name": name, "http": http, "out": [{"filter": "$events/#"}]});
    let bridges = [
        kafka("a", &basic, inline.clone()),
        kafka("b", &bearer, json!({"subject": "s", "version": 1})),
        http("c", &basic),
        http("d", &batched),
    ];
    with(kafka_cluster(), json!({"clientEvents": true, "bridges": bridges}))
}
