//! The files that brokers read: certificates, configs and the kubeconfig.

use crate::brokers::{HUB, TENANTS, address_of, listener_of};
use crate::kafka::Kafka;
use crate::kubernetes::{Kubernetes, NAMESPACE};
use crate::routes::{DOWNLINK, STREAM, UPLINK};
use crate::scenario::{Deployment, Scenario};
use anyhow::Result;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, PKCS_ED25519};
use serde_json::{Value, json};
use std::fs::write;
use std::net::SocketAddrV4;
use std::path::{Path, PathBuf};

pub(crate) const CLUSTER: &str = "simulated";

pub(crate) struct Files {
    directory: PathBuf,
    authority: CertifiedIssuer<'static, KeyPair>,
}

impl Files {
    pub(crate) fn kubeconfig(directory: &Path) -> PathBuf {
        directory.join("kubeconfig")
    }

    pub(crate) fn create(directory: &Path) -> Result<Self> {
        let mut parameters = CertificateParams::default();
        parameters.distinguished_name.push(DnType::CommonName, "CA");
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let authority = CertifiedIssuer::self_signed(parameters, KeyPair::generate_for(&PKCS_ED25519)?)?;
        write(directory.join("ca.crt"), authority.pem())?;
        write(Self::kubeconfig(directory), Kubernetes::kubeconfig(&directory.join("ca.crt")).to_string())?;
        Ok(Self { directory: directory.to_owned(), authority })
    }

    /// Returns the path of the config file.
    pub(crate) fn add_broker(
        &self,
        scenario: &Scenario,
        name: &str,
        address: SocketAddrV4,
    ) -> Result<PathBuf> {
        let path = |extension| self.directory.join(name).with_extension(extension);
        let mut config = json!({
            "cluster": CLUSTER,
            "member": name,
            "threads": scenario.connection_threads,
            "data": {"directory": path("data")},
            "listeners": [{"name": "mqtt", "protocol": "mqtt", "address": address}],
            "limits": {"inFlight": scenario.in_flight},
            "drain": {"delaySecs": 1},
        });
        let store = if scenario.deployment == Deployment::Standalone { "embedded" } else { "kafka" };
        config[store] = json!({"partitions": scenario.partitions, "partitionGroups": scenario.groups});
        if let Some(kafka) = config.get_mut("kafka") {
            kafka["bootstrapServers"] = Kafka::bootstrap_servers().into();
            kafka["replicationFactor"] = crate::kafka::NODES.len().into();
            kafka["createTopics"] = true.into();
            kafka["producer"] = scenario.producer.into();
        }
        if scenario.has_stream {
            let filters = [STREAM.topic];
            config["streams"] =
                json!([{"name": STREAM.topic, "filters": filters, "visibilityTimeout": "10s"}]);
        }
        if scenario.has_bridge {
            let remote = json!({"url": format!("mqtt://{}", address_of(HUB)), "clientId": "bridge"});
            let [out, inbound] =
                [UPLINK, DOWNLINK].map(|route| json!([{"filter": route.topic, "topic": route.topic}]));
            config["bridges"] = json!([{"name": "hub", "mqtt": remote, "out": out, "in": inbound}]);
        }
        if scenario.has_tenants {
            add_tenants(&mut config, address);
        }
        if let Some(limit) = scenario.queue_limit {
            config["sessions"] = json!({"queue": {"messages": limit}});
            config["limits"]["publisherDelayMs"] = json!(scenario.publisher_delay.as_millis());
        }
        if let Some(secs) = scenario.park_after_secs {
            config["sessions"]["parkAfterSecs"] = secs.into();
        }
        if let Deployment::Cluster(_) = scenario.deployment {
            let key = KeyPair::generate_for(&PKCS_ED25519)?;
            write(
                path("crt"),
                CertificateParams::new([name.to_owned()])?.signed_by(&key, &self.authority)?.pem(),
            )?;
            write(path("key"), key.serialize_pem())?;
            config["coordination"] = "kubernetes".into();
            config["membership"] = json!({"namespace": NAMESPACE});
            config["peers"] = json!({
                "address": SocketAddrV4::new(*address.ip(), 7883),
                "tls": {"caFile": self.directory.join("ca.crt"), "certificateFile": path("crt"), "keyFile": path("key")},
            });
        }
        write(path("yaml"), config.to_string())?;
        Ok(path("yaml"))
    }
}

fn add_tenants(config: &mut Value, address: SocketAddrV4) {
    let name_of = |tenant| format!("tenant-{tenant}");
    let listeners = (0..TENANTS).map(|tenant| {
        json!({"name": name_of(tenant), "protocol": "mqtt", "address": listener_of(address, Some(tenant))})
    });
    config["listeners"].as_array_mut().expect("it has a listener").extend(listeners);
    config["tenants"] = (0..TENANTS)
        .map(name_of)
        .map(|name| json!({"name": name, "listeners": [name], "queue": {"ageSecs": 86_400}}))
        .collect();
}
