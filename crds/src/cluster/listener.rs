//! Ports for clients.

use super::file::{FileSource, OBJECT_NAME};
use super::settings::Text;
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A port for clients, with a Service `<cluster>-<name>`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[x_kube(
    validation = Rule::new("has(self.tls) == (self.protocol in ['mqtts', 'wss', 'https'])")
        .message("https, mqtts and wss need tls, and no other protocol takes it"),
    validation = Rule::new("self.protocol in ['ws', 'wss'] || !has(self.path)")
        .message("path is only for ws and wss"),
    validation = Rule::new("self.protocol in ['ws', 'wss', 'http', 'https'] || !has(self.allowedOrigins)")
        .message("allowedOrigins is only for ws, wss, http and https")
)]
#[serde(rename_all = "camelCase")]
pub struct Listener {
    /// Unique name: at most 15 of a-z, 0-9 and '-'. Not `peers` and not `admin`.
    #[schemars(length(min = 1, max = 15), regex(pattern = "^[a-z]([-a-z0-9]*[a-z0-9])?$"))]
    #[x_kube(validation = Rule::new("!(self in ['peers', 'admin'])")
        .message("the names peers and admin are taken by the brokers' own ports"))]
    pub name: String,
    /// `mqtt`, `mqtts`, `ws` or `wss`; `http` or `https` for streams.
    #[serde(default)]
    pub protocol: ListenerProtocol,
    /// Port of the brokers and of the Service, 1024 or higher. Not 7883 (peers) and not 8080 (admin).
    #[schemars(range(min = 1024, max = 65535))]
    #[x_kube(validation = Rule::new("!(self in [7883, 8080])")
        .message("the ports 7883 and 8080 are taken by the brokers' own ports"))]
    pub port: u16,
    /// The Service of this listener. It selects ready brokers only.
    #[serde(default)]
    pub service: ListenerService,
    /// Needed for `mqtts`, `wss` and `https`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls: Option<ListenerTls>,
    /// The only path of `ws` and `wss`. Default: any.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 1024), regex(pattern = "^/"))]
    pub path: Option<String>,
    /// Web pages that may connect, such as `https://app.example.com`, or `*`. Default: all, unless clients get in by a
    /// certificate.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(min = 1, max = 64), inner(length(min = 1, max = 512)))]
    pub allowed_origins: Vec<String>,
    /// Each connection begins with a PROXY header, version 1 or 2. Default: false.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub proxy_protocol: Option<bool>,
    /// Addresses or ranges that may send a PROXY header (default: all) and `X-Forwarded-For` (default: none).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(min = 1, max = 64), inner(length(min = 1, max = 64)))]
    pub trusted_proxies: Vec<String>,
    /// Replaces `auth.anonymous` for this listener.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub anonymous: Option<bool>,
}

impl Listener {
    /// The listener of a cluster whose spec names none: MQTT on port 1883.
    #[must_use]
    pub fn default_mqtt() -> Self {
        Self {
            name: "mqtt".to_owned(),
            protocol: ListenerProtocol::Mqtt,
            port: 1883,
            service: ListenerService::default(),
            tls: None,
            path: None,
            allowed_origins: Vec::new(),
            proxy_protocol: None,
            trusted_proxies: Vec::new(),
            anonymous: None,
        }
    }
}

/// Protocol of a listener.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema, Default)]
#[serde(rename_all = "lowercase")]
pub enum ListenerProtocol {
    /// MQTT over TCP.
    #[default]
    Mqtt,
    /// MQTT over TLS.
    Mqtts,
    /// MQTT over WebSocket.
    Ws,
    /// MQTT over WebSocket over TLS.
    Wss,
    /// Streams over HTTP.
    Http,
    /// Streams over HTTP over TLS.
    Https,
}

/// TLS of a listener.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[x_kube(
    validation = Rule::new("has(self.caFile) || !(has(self.crlFile) || has(self.clientCertificates) || has(self.userName))")
        .message("crlFile, clientCertificates and userName need caFile")
)]
#[serde(rename_all = "camelCase")]
pub struct ListenerTls {
    /// Secret with `tls.crt` and `tls.key`, as cert-manager writes it. A renewal is used without a restart.
    #[schemars(length(min = 1, max = 253), regex(pattern = OBJECT_NAME))]
    pub secret_name: String,
    /// The authorities of client certificates. Without it clients are not asked for one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ca_file: Option<FileSource>,
    /// Revocation lists of these authorities.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub crl_file: Option<FileSource>,
    /// Whether a client must show a certificate.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_certificates: Option<ClientCertificates>,
    /// The part of a client's certificate that is its user name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user_name: Option<CertificateName>,
}

/// `required` or `optional`. Default with `caFile`: `required`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum ClientCertificates {
    /// The handshake fails without one.
    Required,
    /// A client without one logs in as on any other listener.
    Optional,
}

/// The part of a client's certificate that is its user name, `commonName` or `subject`; it then needs no password.
/// Default: none.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum CertificateName {
    /// `pump-7`.
    CommonName,
    /// `CN=pump-7,O=Plant`.
    Subject,
}

/// The Service of a listener.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, KubeSchema, Default)]
#[x_kube(
    validation = Rule::new("self.type != 'ClusterIP' || !(has(self.externalTrafficPolicy) || has(self.nodePort))")
        .message("externalTrafficPolicy and nodePort need the type NodePort or LoadBalancer"),
    validation = Rule::new("self.type == 'LoadBalancer' || !(has(self.loadBalancerSourceRanges) || has(self.loadBalancerClass))")
        .message("loadBalancerSourceRanges and loadBalancerClass need the type LoadBalancer")
)]
#[serde(rename_all = "camelCase")]
pub struct ListenerService {
    /// Type of the Service.
    #[serde(default, rename = "type")]
    pub type_: ServiceType,
    /// Port of the Service, such as 443. Default: that of the listener.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 65535))]
    pub port: Option<u16>,
    /// Port on every node. Default: Kubernetes chooses one.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 65535))]
    pub node_port: Option<u16>,
    /// Annotations of the Service, which configure load balancers.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, Text>,
    /// Which nodes take traffic from outside.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub external_traffic_policy: Option<TrafficPolicy>,
    /// Which implementation makes the load balancer. Kubernetes does not let it change.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub load_balancer_class: Option<String>,
    /// Ranges of addresses that the load balancer lets in. Default: all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(min = 1, max = 256), inner(length(min = 1, max = 64)))]
    pub load_balancer_source_ranges: Vec<String>,
    /// Whether the Service has IPv4 and IPv6.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ip_family_policy: Option<IpFamilyPolicy>,
}

/// `Cluster`, or `Local`, with which brokers see the addresses of clients. Default: `Cluster`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum TrafficPolicy {
    /// Every node forwards to every broker.
    Cluster,
    /// A node forwards to its own brokers.
    Local,
}

/// `SingleStack`, `PreferDualStack` or `RequireDualStack`. Default: `SingleStack`.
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

impl ServiceType {
    /// The value of a Service's `spec.type`.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::ClusterIP => "ClusterIP",
            Self::NodePort => "NodePort",
            Self::LoadBalancer => "LoadBalancer",
        }
    }
}
