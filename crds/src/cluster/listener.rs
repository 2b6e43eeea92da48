//! Ports for clients.

use super::file::{FileSource, OBJECT_NAME};
use super::settings::Text;
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;
use std::collections::BTreeMap;
use tidemill_contract::config::{CertificateName, ClientCertificates, Protocol, TlsLibrary};

/// A client listener. Its Service is named `<cluster>-<name>`.
#[skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, KubeSchema, Default)]
#[x_kube(
    validation = Rule::new("has(self.tls) == (self.protocol in ['mqtts', 'wss', 'https'])")
        .message("tls is required for mqtts, wss and https, and is not allowed for other protocols"),
    validation = Rule::new("self.protocol in ['ws', 'wss'] || !has(self.path)")
        .message("path requires the protocol ws or wss"),
    validation = Rule::new("self.protocol in ['ws', 'wss', 'http', 'https'] || !has(self.allowedOrigins)")
        .message("allowedOrigins requires the protocol ws, wss, http or https")
)]
#[serde(rename_all = "camelCase")]
pub struct Listener {
    /// Unique name of the listener: at most 15 characters from a-z, 0-9 and '-'. The names `peers` and `admin` are
    /// reserved. Required.
    #[schemars(length(min = 1, max = 15), regex(pattern = "^[a-z]([-a-z0-9]*[a-z0-9])?$"))]
    #[x_kube(validation = Rule::new("!(self in ['peers', 'admin'])")
        .message("the names peers and admin are reserved by the broker; choose another name"))]
    pub name: String,
    /// Protocol of the listener. `mqtt` is MQTT over TCP, `ws` is MQTT over WebSocket, and `http` is the streams API.
    /// `mqtts`, `wss` and `https` add TLS. Default: `mqtt`.
    #[serde(default)]
    pub protocol: Protocol,
    /// Container port, 1024 or higher. The Service uses the same port unless `service.port` is set. The ports 7883
    /// (peers), 8080 and 8081 (admin) are reserved. Required.
    #[schemars(range(min = 1024, max = 65535))]
    #[x_kube(validation = Rule::new("!(self in [7883, 8080, 8081])")
        .message("ports 7883, 8080 and 8081 are reserved by the broker; choose another port"))]
    pub port: u16,
    /// Settings of the listener's Service. The Service routes only to ready brokers.
    #[serde(default)]
    pub service: ListenerService,
    /// TLS settings. Required for `mqtts`, `wss` and `https`, and not allowed otherwise.
    pub tls: Option<ListenerTls>,
    /// URL path at which a `ws` or `wss` listener accepts connections. Default: any path.
    #[schemars(length(min = 1, max = 1024), regex(pattern = "^/"))]
    pub path: Option<String>,
    /// Browser origins that may connect, such as `https://app.example.com`, or `*` for all. Only for `ws`, `wss`,
    /// `http` and `https`. Default: all, or the broker's host name if the listener requests client certificates.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(min = 1, max = 64), inner(length(min = 1, max = 512)))]
    pub allowed_origins: Vec<String>,
    /// Requires a PROXY protocol header, version 1 or 2, at the start of each connection. Default: `false`.
    pub proxy_protocol: Option<bool>,
    /// IP addresses or CIDR ranges of the proxies that may send a PROXY protocol header or `X-Forwarded-For`.
    /// Required with `proxyProtocol`, unless `trustAllProxies` is set. Default: none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(min = 1, max = 64), inner(length(min = 1, max = 64)))]
    pub trusted_proxies: Vec<String>,
    /// Accepts a PROXY protocol header from every address. A client that reaches the port directly can then claim any
    /// address. Default: `false`.
    pub trust_all_proxies: Option<bool>,
    /// Allows clients to connect to this listener without credentials. Default: the value of `auth.anonymous`.
    pub anonymous: Option<bool>,
    /// Discards the username and password of every client. Requires anonymous access. Default: `false`.
    pub ignore_credentials: Option<bool>,
    /// Idle seconds before TCP keep-alive probes a client with an MQTT Keep Alive of 0. 0 disables the probes. Not for
    /// `http` and `https`. Default: 300.
    #[schemars(range(min = 0, max = 32767))]
    pub tcp_keep_alive_secs: Option<u16>,
}

impl Listener {
    /// The listener of a cluster whose spec names none: MQTT on port 1883.
    #[must_use]
    pub fn default_mqtt() -> Self {
        Self { name: "mqtt".to_owned(), port: 1883, ..Self::default() }
    }
}

/// TLS settings of a listener.
#[skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[x_kube(
    validation = Rule::new("has(self.caFile) || !(has(self.crlFile) || has(self.clientCertificates) || has(self.userName))")
        .message("crlFile, clientCertificates and userName require caFile")
)]
#[serde(rename_all = "camelCase")]
pub struct ListenerTls {
    /// Name of the Secret with the server certificate in `tls.crt` and its private key in `tls.key`, for example from
    /// cert-manager. Certificate rotation needs no restart. Required.
    #[schemars(length(min = 1, max = 253), regex(pattern = OBJECT_NAME))]
    pub secret_name: String,
    /// CA certificates that verify client certificates (mutual TLS). Default: no client certificate is requested.
    pub ca_file: Option<FileSource>,
    /// Certificate revocation lists (CRLs) of the CAs in `caFile`. Requires `caFile`. Default: none.
    pub crl_file: Option<FileSource>,
    /// Whether clients must present a certificate.
    pub client_certificates: Option<ClientCertificates>,
    /// Part of the client certificate to use as the username.
    pub user_name: Option<CertificateName>,
    /// TLS implementation of the listener.
    pub library: Option<TlsLibrary>,
}

/// The Service of a listener.
#[skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, KubeSchema, Default)]
#[x_kube(
    validation = Rule::new("self.type != 'ClusterIP' || !(has(self.externalTrafficPolicy) || has(self.nodePort))")
        .message("externalTrafficPolicy and nodePort require the type NodePort or LoadBalancer"),
    validation = Rule::new("self.type == 'LoadBalancer' || !(has(self.loadBalancerSourceRanges) || has(self.loadBalancerClass))")
        .message("loadBalancerSourceRanges and loadBalancerClass require the type LoadBalancer")
)]
#[serde(rename_all = "camelCase")]
pub struct ListenerService {
    /// Service type: `ClusterIP`, `NodePort` or `LoadBalancer`. Default: `ClusterIP`.
    #[serde(default, rename = "type")]
    pub type_: ServiceType,
    /// Port of the Service, such as 443. Default: the listener's `port`.
    #[schemars(range(min = 1, max = 65535))]
    pub port: Option<u16>,
    /// Node port of a `NodePort` or `LoadBalancer` Service. Default: allocated by Kubernetes.
    #[schemars(range(min = 1, max = 65535))]
    pub node_port: Option<u16>,
    /// Annotations of the Service, for example to configure a load balancer. Default: none.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, Text>,
    /// External traffic policy of the Service.
    pub external_traffic_policy: Option<TrafficPolicy>,
    /// Load balancer implementation of a `LoadBalancer` Service. Kubernetes does not allow it to change. Default: the
    /// default implementation.
    #[schemars(length(min = 1, max = 253))]
    pub load_balancer_class: Option<String>,
    /// Client CIDR ranges that a `LoadBalancer` Service accepts. Default: all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(min = 1, max = 256), inner(length(min = 1, max = 64)))]
    pub load_balancer_source_ranges: Vec<String>,
    /// IP family policy of the Service.
    pub ip_family_policy: Option<IpFamilyPolicy>,
    /// Traffic distribution of the Service.
    pub traffic_distribution: Option<TrafficDistribution>,
}

/// Traffic distribution of the Service: `PreferClose`, `PreferSameZone` or `PreferSameNode`. Default: all brokers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum TrafficDistribution {
    /// Brokers in the zone of the client.
    PreferClose,
    /// The name of `PreferClose` since Kubernetes 1.34.
    PreferSameZone,
    /// Brokers on the node of the client.
    PreferSameNode,
}

/// External traffic policy of a `NodePort` or `LoadBalancer` Service: `Cluster` or `Local`. `Local` preserves the
/// client's source IP address. Default: `Cluster`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum TrafficPolicy {
    /// Every node forwards to every broker.
    Cluster,
    /// A node forwards to its own brokers.
    Local,
}

/// IP family policy of the Service: `SingleStack`, `PreferDualStack` or `RequireDualStack`. Default: `SingleStack`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum IpFamilyPolicy {
    /// One address.
    SingleStack,
    /// IPv4 and IPv6 where Kubernetes has both.
    PreferDualStack,
    /// IPv4 and IPv6.
    RequireDualStack,
}

/// Type of a Service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema, Default)]
pub enum ServiceType {
    /// Reachable inside the Kubernetes cluster.
    #[default]
    ClusterIP,
    /// Also reachable on a port of every node.
    NodePort,
    /// Also reachable through a load balancer.
    LoadBalancer,
}
