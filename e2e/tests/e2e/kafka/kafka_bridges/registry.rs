//! Apicurio Registry behind HAProxy with TLS and a login. Confluent's Python serializers write and read the records.

use super::fixture::{Fixture, LIMIT, has_error, send};
use super::inbound::source::{next, subscriber};
use super::topic::Topic;
use anyhow::{Context, Result};
use rdkafka::producer::{FutureProducer, FutureRecord};
use serde_json::{Value, json};
use tidemill_e2e::broker::free_port;
use tidemill_e2e::environment::required;
use tidemill_e2e::site::{HOST, Server, Site, interop_file, output_of};

const API: &str = "apis/ccompat/v6";
const FORMATS: [&str; 3] = ["avro", "protobuf", "json"];

struct Registry {
    site: Site,
    tools: String,
    server: Server,
    proxy_port: u16,
}

impl Registry {
    async fn start() -> Result<Self> {
        let tools = required("TIDEMILL_E2E_REGISTRY")?;
        let (site, port) = (Site::create()?, free_port()?);
        let mut java = site.command("java -Xmx256m -XX:TieredStopAtLevel=1 -Dquarkus.http.host=127.0.0.1");
        java.args([&format!("-Dquarkus.http.port={port}"), "-jar", &format!("{tools}/registry.jar")]);
        Ok(Self { server: site.serve(&mut java, port).await?, site, tools, proxy_port: free_port()? })
    }

    async fn start_proxy(&self) -> Result<Server> {
        let Self { site, server, proxy_port, .. } = self;
        std::fs::copy(site.path(&format!("{HOST}.key")), site.path(&format!("{HOST}.crt.key")))?;
        let config = format!(
            "global\n maxconn 100\nuserlist users\n user bridge insecure-password secret\nlisten registry\n mode http\n\
             bind 127.0.0.1:{proxy_port} ssl crt {HOST}.crt ca-file ca.crt verify required\n\
             http-request auth unless {{ http_auth(users) }}\n server apicurio 127.0.0.1:{}\n",
            server.endpoint.port
        );
        site.serve(site.command("/usr/sbin/haproxy -f").arg(site.write("haproxy.cfg", &config)?), *proxy_port)
            .await
    }

    fn settings(&self, path: &str) -> Value {
        let [password, ca, certificate, key] =
            ["password", "ca.crt", "pump-7.crt", "pump-7.key"].map(|name| self.site.path(name));
        json!({
            "url": format!("https://{HOST}:{}/{path}", self.proxy_port), "username": "bridge", "passwordFile": password,
            "tls": {"caFile": ca, "certificateFile": certificate, "keyFile": key},
        })
    }

    async fn python(&self, arguments: [&str; 3]) -> Result<String> {
        self.run_script("registry/serializers.py", &arguments).await
    }

    async fn run_script(&self, script: &str, arguments: &[&str]) -> Result<String> {
        let mut python = self.site.command("python3 -X pycache_prefix=cache");
        python.env("PYTHONPATH", format!("{}/python", self.tools)).arg(interop_file(script));
        output_of(python.arg(format!("http://127.0.0.1:{}/{API}", self.server.endpoint.port)).args(arguments))
            .await
    }
}

#[tokio::test]
async fn all_formats_match_confluents_serializers_and_wait_for_the_registry() -> Result<()> {
    let (registry, inbound, outbound) = (Registry::start().await?, Topic::new(1).await, Topic::new(1).await);
    let reading = json!({"device": "pümp", "serial": -9_007_199_254_740_993_i64, "celsius": [21.5, -3.25]});
    let routes = FORMATS.map(|name| {
        let encode = json!({"subject": format!("{name}-value"), "message": (name == "protobuf").then_some("Outer.Reading")});
        json!({"filter": name, "topic": outbound.name, "encode": encode})
    });
    let mut bridge = json!({
        "name": "data", "kafka": {"bootstrapServers": inbound.servers}, "buffer": {},
        "schemaRegistry": registry.settings("wrong"), "out": routes,
        "in": [{"from": inbound.name, "topic": "commands/${payload.device}", "decode": {}, "start": "earliest"}],
    });
    bridge["out"].as_array_mut().unwrap().push(json!({"filter": "plain", "topic": outbound.name}));
    registry.site.write("password", "wrong")?;
    let mut fixture = Fixture::start(&[bridge.clone()]).await;
    drop(subscriber(&fixture.broker).await);
    let (mut client, producer): (_, FutureProducer) =
        (fixture.client("pump").await, inbound.client_config().create()?);
    let mut records = vec![b"\0\0\0\xff\xff".to_vec(), b"{}".to_vec()];
    for name in FORMATS {
        records.push(hex::decode(registry.python([name, "encode", &reading.to_string()]).await?.trim())?);
        send(&mut client, name, r#"{"serial": true}"#).await;
        send(&mut client, name, &reading.to_string()).await;
    }
    let (record, standard_types): (String, Value) =
        serde_json::from_str(&registry.run_script("registry/standard_types.py", &[]).await?)?;
    records.push(hex::decode(record)?);
    // It starts like a schema GUID, which this registry does not support.
    records.insert(0, vec![1; 20]);
    for record in &records {
        producer.send(FutureRecord::<(), _>::to(&inbound.name).payload(record), LIMIT).await.unwrap();
    }
    send(&mut client, "plain", "not delayed").await;
    assert_eq!(outbound.values_through("not delayed").await, ["not delayed"]);

    fixture.wait_for("data", |status| has_error(status, "refused")).await;
    let _proxy = registry.start_proxy().await?;
    fixture.wait_for("data", |status| has_error(status, "HTTP status 401")).await;
    registry.site.write("password", "secret\n")?;
    assert!(
        fixture.wait_for("data", |status| has_error(status, "check the path")).await.dead_letters.is_empty()
    );
    bridge["schemaRegistry"] = registry.settings(API);
    fixture.restart_with(&[bridge]).await;

    let mut device = subscriber(&fixture.broker).await;
    for name in FORMATS {
        assert_eq!(serde_json::from_str::<Value>(&next(&mut device).await.payload)?, reading, "{name}");
    }
    assert_eq!(serde_json::from_str::<Value>(&next(&mut device).await.payload)?, standard_types);
    fixture.wait_for_metric("data", "dead_letters_total", |count| count == 6.0).await;
    fixture.wait_until_running("data").await;
    let written = outbound.records().await;
    for name in FORMATS {
        let record = written.iter().find(|record| record.headers["mqtt-topic"] == name).context(name)?;
        let decoded = registry.python([name, "decode", &hex::encode(record.value.as_ref().unwrap())]).await?;
        assert_eq!(serde_json::from_str::<Value>(&decoded)?, reading, "{name}");
    }
    let checked = fixture.check_bridge("data", "avro").args(["--payload", "{}"]).output().await?;
    assert!(String::from_utf8(checked.stderr)?.contains("serial: the field is missing"));
    Ok(())
}
