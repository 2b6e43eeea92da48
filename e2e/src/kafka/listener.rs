//! What `server.properties` says of listeners, and who may use them.

use super::gate::{Gates, PEERS_HOST};
use super::{Access, Settings};
use crate::broker::free_port;
use crate::certificates::Authority;
use anyhow::Result;

/// Kafka's limits for one machine with many brokers; all may be overridden.
const SMALL: [&str; 6] = [
    "auto.create.topics.enable=false",
    "offsets.topic.num.partitions=1",
    "transaction.state.log.num.partitions=4",
    "num.network.threads=2",
    "num.io.threads=4",
    "log.cleaner.dedupe.buffer.size=8388608",
];

/// One way into a Kafka cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Listener {
    /// In capitals, unlike that of any other.
    pub name: &'static str,
    pub protocol: Protocol,
}

/// Neither encrypted nor authenticated.
pub const PLAIN: Listener = Listener { name: "PLAIN", protocol: Protocol::Plaintext };

/// With SASL a listener takes PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, and OAUTHBEARER with unsigned tokens. With TLS a
/// client may show a certificate; `listener.name.<name>.ssl.client.auth=required` demands it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    Plaintext,
    Ssl,
    SaslPlaintext,
    SaslSsl,
}

impl Protocol {
    fn name(self) -> &'static str {
        match self {
            Self::Plaintext => "PLAINTEXT",
            Self::Ssl => "SSL",
            Self::SaslPlaintext => "SASL_PLAINTEXT",
            Self::SaslSsl => "SASL_SSL",
        }
    }

    fn has_sasl(self) -> bool {
        match self {
            Self::Plaintext | Self::Ssl => false,
            Self::SaslPlaintext | Self::SaslSsl => true,
        }
    }
}

/// The ports of one broker, behind the gates.
pub(super) struct Ports {
    pub(super) controller: u16,
    pub(super) replication: u16,
    /// One for each listener.
    pub(super) listeners: Vec<u16>,
}

impl Ports {
    /// Chooses those of all brokers.
    pub(super) fn choose(brokers: u16, listeners: usize) -> Result<Vec<Self>> {
        let of_broker = || {
            let listeners = (0..listeners).map(|_| free_port()).collect::<Result<_>>()?;
            Ok(Self { controller: free_port()?, replication: free_port()?, listeners })
        };
        (0..brokers).map(|_| of_broker()).collect()
    }
}

/// The properties that make broker `id` part of the cluster and let clients in.
pub(super) fn properties(id: u16, listeners: &[Listener], all: &[Ports], gates: &Gates) -> Vec<String> {
    let ports = &all[usize::from(id) - 1];
    let copies = all.len().min(3);
    let voters: Vec<_> =
        (1..).zip(all).map(|(id, ports)| format!("{id}@{PEERS_HOST}:{}", ports.controller)).collect();
    let internal =
        |host| format!("CONTROLLER://{host}:{},BROKERS://{host}:{}", ports.controller, ports.replication);
    let mut bound = vec![internal("127.0.0.1")];
    // Kafka before 3.9 rejects an advertised controller listener.
    let is_old = std::env::var("TIDEMILL_KAFKA_VERSION").is_ok_and(|version| version.starts_with("3."));
    let mut advertised = vec![if is_old {
        format!("BROKERS://{PEERS_HOST}:{}", ports.replication)
    } else {
        internal(PEERS_HOST)
    }];
    let mut protocols = vec!["CONTROLLER:PLAINTEXT,BROKERS:PLAINTEXT".to_owned()];
    for (listener, port) in listeners.iter().zip(&ports.listeners) {
        let Listener { name, protocol } = listener;
        bound.push(format!("{name}://127.0.0.1:{port}"));
        advertised.push(format!("{name}://{}", gates.address(*listener, id)));
        protocols.push(format!("{name}:{}", protocol.name()));
    }
    let own = [
        "process.roles=broker,controller".to_owned(),
        format!("node.id={id}"),
        format!("broker.rack=zone{id}"),
        "controller.listener.names=CONTROLLER".to_owned(),
        "inter.broker.listener.name=BROKERS".to_owned(),
        format!("controller.quorum.voters={}", voters.join(",")),
        format!("listeners={}", bound.join(",")),
        format!("advertised.listeners={}", advertised.join(",")),
        format!("listener.security.protocol.map={}", protocols.join(",")),
        format!("default.replication.factor={copies}"),
        format!("offsets.topic.replication.factor={copies}"),
        format!("transaction.state.log.replication.factor={copies}"),
        format!("transaction.state.log.min.isr={}", copies.min(2)),
    ];
    SMALL.iter().map(|line| (*line).to_owned()).chain(own).collect()
}

/// Certificates, passwords and the authoriser: the same for all brokers.
pub(super) fn security(
    settings: &Settings,
    listeners: &[Listener],
    authority: &Authority,
) -> Result<Vec<String>> {
    let tls = authority.member(settings.reach.host())?;
    let store = tls.key_file.with_extension("pem");
    std::fs::write(
        &store,
        std::fs::read_to_string(&tls.key_file)? + &std::fs::read_to_string(&tls.certificate_file)?,
    )?;
    let mut lines = vec![
        "ssl.keystore.type=PEM".to_owned(),
        format!("ssl.keystore.location={}", store.display()),
        "ssl.truststore.type=PEM".to_owned(),
        format!("ssl.truststore.location={}", tls.ca_file.display()),
        "ssl.client.auth=requested".to_owned(),
    ];
    if settings.access == Access::Listed {
        lines
            .push("authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer".to_owned());
        lines.push("super.users=User:ANONYMOUS".to_owned());
    }
    let users: Vec<_> =
        settings.users.iter().map(|(name, password)| format!("user_{name}=\"{password}\"")).collect();
    let common = "org.apache.kafka.common.security";
    for listener in listeners.iter().filter(|listener| listener.protocol.has_sasl()) {
        let prefix = format!("listener.name.{}", listener.name.to_lowercase());
        let login = |mechanism: &str, module: &str| {
            format!("{prefix}.{mechanism}.sasl.jaas.config={common}.{module}")
        };
        lines.extend([
            format!("{prefix}.sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512,OAUTHBEARER"),
            login("plain", &format!("plain.PlainLoginModule required {};", users.join(" "))),
            login("scram-sha-256", "scram.ScramLoginModule required;"),
            login("scram-sha-512", "scram.ScramLoginModule required;"),
            login(
                "oauthbearer",
                "oauthbearer.OAuthBearerLoginModule required unsecuredLoginStringClaim_sub=\"kafka\";",
            ),
        ]);
    }
    Ok(lines)
}
