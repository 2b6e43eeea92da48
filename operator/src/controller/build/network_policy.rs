//! The NetworkPolicy of the broker pods.

use super::{label_selector, metadata};
use crate::controller::validate::ValidatedCluster;
use k8s_openapi::api::networking::v1::{
    NetworkPolicy, NetworkPolicyEgressRule, NetworkPolicyIngressRule, NetworkPolicyPeer, NetworkPolicyPort,
    NetworkPolicySpec,
};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use tidemill_contract::ports;

/// The DNS pods of OpenShift listen on 5353.
const DNS_PORTS: [u16; 2] = [53, 5353];

/// `None` if the spec asks for none.
pub(crate) fn build_network_policy(cluster: &ValidatedCluster) -> Option<NetworkPolicy> {
    let settings = cluster.network_policy.clone()?;
    let pods = label_selector(cluster);
    let brokers =
        vec![NetworkPolicyPeer { pod_selector: Some(pods.clone()), ..NetworkPolicyPeer::default() }];
    let peer_port = vec![port("TCP", ports::PEERS)];
    // By name, so that pods with the previous port stay reachable during a rollout.
    let listeners = cluster.listeners.iter().map(|listener| NetworkPolicyPort {
        port: Some(IntOrString::String(listener.name.clone())),
        ..port("TCP", listener.port)
    });
    let admin = [ports::ADMIN].into_iter().chain(cluster.admin_port).map(|number| port("TCP", number));
    let ingress = [
        (Some(brokers.clone()), peer_port.clone()),
        (settings.clients, listeners.collect()),
        (settings.admin, admin.collect()),
        (Some(settings.metrics), vec![port("TCP", ports::ADMIN)]),
    ];
    // In a NetworkPolicy, a rule with an empty list of sources allows all of them.
    let ingress = ingress.into_iter().filter(|(from, _)| from.as_ref().is_none_or(|from| !from.is_empty()));
    let dns = DNS_PORTS.into_iter().flat_map(|number| [port("UDP", number), port("TCP", number)]);
    let required = [
        NetworkPolicyEgressRule { to: Some(brokers), ports: Some(peer_port) },
        NetworkPolicyEgressRule { to: None, ports: Some(dns.collect()) },
    ];
    let egress = match settings.egress {
        Some(rules) => required.into_iter().chain(rules).collect(),
        None => vec![NetworkPolicyEgressRule::default()],
    };
    Some(NetworkPolicy {
        metadata: metadata(cluster, cluster.name.clone()),
        spec: Some(NetworkPolicySpec {
            pod_selector: Some(pods),
            policy_types: Some(vec!["Ingress".to_owned(), "Egress".to_owned()]),
            ingress: Some(
                ingress.map(|(from, ports)| NetworkPolicyIngressRule { from, ports: Some(ports) }).collect(),
            ),
            egress: Some(egress),
        }),
    })
}

fn port(protocol: &str, number: u16) -> NetworkPolicyPort {
    NetworkPolicyPort {
        protocol: Some(protocol.to_owned()),
        port: Some(IntOrString::Int(number.into())),
        end_port: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::controller::fixtures::{kafka_cluster, with};
    use crate::controller::validate::validate;
    use serde_json::{Value, json};

    fn built(settings: Value) -> Result<Value, String> {
        let cluster = validate(&with(kafka_cluster(), json!({"networkPolicy": settings})));
        Ok(json!(build_network_policy(&cluster.map_err(|error| error.to_string())?).unwrap().spec))
    }

    #[test]
    fn by_default_only_the_peer_port_is_restricted() {
        let policy = built(json!({})).unwrap();

        let from = json!([{"podSelector": policy["podSelector"]}]);
        let ports = |port: Value| json!([{"port": port, "protocol": "TCP"}]);
        assert_eq!(
            policy["ingress"],
            json!([
                {"from": from, "ports": ports(json!(7883))},
                {"ports": ports(json!("mqtt"))},
                {"ports": ports(json!(8080))},
            ])
        );
        assert_eq!(policy["egress"], json!([{}]));
    }

    #[test]
    fn an_empty_list_allows_no_source_and_egress_rules_keep_peers_and_dns() {
        let kafka = json!({"ports": [{"port": 9092}]});

        let policy =
            built(json!({"clients": [{"podSelector": {}}], "admin": [], "egress": [kafka]})).unwrap();

        assert_eq!(policy["ingress"][1]["from"], json!([{"podSelector": {}}]));
        assert_eq!(policy["ingress"].as_array().unwrap().len(), 2);
        assert_eq!([0, 1, 2].map(|rule| &policy["egress"][rule]["ports"][0]["port"]), [7883, 53, 9092]);
    }

    #[test]
    fn metrics_sources_may_connect_only_to_port_8080() {
        let from = json!([{"namespaceSelector": {"matchLabels": {"team": "monitoring"}}}]);

        let policy = built(json!({"admin": [], "metrics": from})).unwrap();

        assert_eq!(policy["ingress"][2], json!({"from": from, "ports": [{"port": 8080, "protocol": "TCP"}]}));
    }

    #[test]
    fn an_unknown_field_is_rejected() {
        let error = built(json!({"clients": [{"podSelector": {"matchLabel": {"a": "b"}}}]})).unwrap_err();

        assert_eq!(error, "networkPolicy: clients[0].podSelector.matchLabel: unknown field");
    }
}
