//! Services: one through which brokers find each other, one per listener for clients, and one for the admin API.

use super::metadata;
use crate::controller::broker_config::access::alike;
use crate::controller::validate::ValidatedCluster;
use k8s_openapi::api::core::v1::{Service, ServicePort, ServiceSpec};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use tidemill_contract::ports;
use tidemill_crds::{Listener, ListenerProtocol};

/// The headless Service, one Service per listener, and the Services of the admin API and the web console.
pub(crate) fn build_services(cluster: &ValidatedCluster) -> Vec<Service> {
    let listeners = cluster.listeners.iter().map(|listener| build_listener_service(cluster, listener));
    let plain = |name, port| service(cluster, name, vec![port], ServiceSpec::default());
    let admin = cluster.admin_port.map(|number| {
        let target_port = Some(IntOrString::Int(number.into()));
        plain(cluster.admin_service(), ServicePort { target_port, ..port("https", number, "") })
    });
    let console = cluster.console_service().map(|name| plain(name, port("http", ports::ADMIN, "admin")));
    [build_peer_service(cluster)].into_iter().chain(listeners).chain(admin).chain(console).collect()
}

/// Gives every pod a DNS name before it is ready: brokers connect to each other to become ready.
fn build_peer_service(cluster: &ValidatedCluster) -> Service {
    let ports = vec![as_tcp(port("peers", ports::PEERS, "peers")), port("admin", ports::ADMIN, "admin")];
    let spec = ServiceSpec {
        cluster_ip: Some("None".to_owned()),
        publish_not_ready_addresses: Some(true),
        ..ServiceSpec::default()
    };
    service(cluster, cluster.peer_service(), ports, spec)
}

fn build_listener_service(cluster: &ValidatedCluster, listener: &Listener) -> Service {
    let wanted = &listener.service;
    let port = port(&listener.name, wanted.port.unwrap_or(listener.port), &listener.name);
    let is_mqtt = matches!(listener.protocol, ListenerProtocol::Mqtt | ListenerProtocol::Mqtts);
    // Other ports name no protocol, because some load balancers would switch their health checks to HTTP.
    let port = if is_mqtt || listener.proxy_protocol == Some(true) { as_tcp(port) } else { port };
    let ranges = &wanted.load_balancer_source_ranges;
    let spec = ServiceSpec {
        type_: Some(alike(wanted.type_)),
        external_traffic_policy: wanted.external_traffic_policy.map(alike),
        load_balancer_class: wanted.load_balancer_class.clone(),
        load_balancer_source_ranges: (!ranges.is_empty()).then(|| ranges.clone()),
        ip_family_policy: wanted.ip_family_policy.map(alike),
        traffic_distribution: wanted.traffic_distribution.map(alike),
        ..ServiceSpec::default()
    };
    let ports = vec![ServicePort { node_port: wanted.node_port.map(i32::from), ..port }];
    let mut service = service(cluster, cluster.listener_service(listener), ports, spec);
    service.metadata.annotations = (!wanted.annotations.is_empty()).then(|| alike(&wanted.annotations));
    service
}

fn service(cluster: &ValidatedCluster, name: String, ports: Vec<ServicePort>, spec: ServiceSpec) -> Service {
    let spec = ServiceSpec { selector: Some(cluster.selector()), ports: Some(ports), ..spec };
    Service { metadata: metadata(cluster, name), spec: Some(spec), status: None }
}

/// Keeps a service mesh from detecting the protocol.
fn as_tcp(port: ServicePort) -> ServicePort {
    ServicePort { app_protocol: Some("tcp".to_owned()), ..port }
}

fn port(name: &str, number: u16, target: &str) -> ServicePort {
    ServicePort {
        name: Some(name.to_owned()),
        port: i32::from(number),
        target_port: Some(IntOrString::String(target.to_owned())),
        protocol: Some("TCP".to_owned()),
        ..ServicePort::default()
    }
}
