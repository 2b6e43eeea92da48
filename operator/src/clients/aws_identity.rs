//! Limits which Kafka servers receive a token of the operator's own AWS identity.
//!
//! The author of a resource chooses the bootstrap servers. A server that receives a token can use it for every MSK cluster
//! in the region that the identity may access.

use std::str::FromStr;
use tidemill_contract::config::Kafka;

/// Allows the clusters of one namespace to use the operator's identity for some bootstrap servers.
#[derive(Debug, Clone)]
pub struct IdentityGrant {
    namespace: String,
    servers: String,
}

impl FromStr for IdentityGrant {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let has_port =
            |server: &str| server.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
        let (namespace, servers) = text.split_once('=').unwrap_or_default();
        if namespace.is_empty() || text.contains(['*', ' ']) || !servers.split(',').all(has_port) {
            return Err("expected NAMESPACE=HOST:PORT,HOST:PORT without wildcards or spaces");
        }
        Ok(Self { namespace: namespace.to_owned(), servers: servers.to_owned() })
    }
}

pub(super) fn servers<'a>(grants: &'a [IdentityGrant], namespace: &str) -> Vec<&'a str> {
    let grants = grants.iter().filter(|grant| grant.namespace == namespace);
    grants.flat_map(|grant| grant.servers.split(',')).collect()
}

pub(super) fn check(kafka: &Kafka, allowed: &[&str]) -> Result<(), String> {
    let mut servers = kafka.bootstrap_servers.split(',').map(str::trim);
    if let Some(server) = servers.find(|server| !allowed.contains(server)) {
        return Err(format!(
            "the operator may not use its AWS identity for {server}; set spec.kafka.sasl.secretName, or add the \
             namespace and the server to the value awsIdentityFor of the operator's chart"
        ));
    }
    // The resource must not control how the server is authenticated.
    let has_public_cas = kafka.tls.as_ref().is_some_and(|tls| tls.ca_file.is_none());
    if !has_public_cas || kafka.client.keys().any(|name| name.starts_with("ssl.")) {
        return Err("the operator uses its AWS identity only with default TLS settings; remove \
                    spec.kafka.tls.caSecretName and the ssl.* properties of spec.kafka.client"
            .to_owned());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_grant_applies_to_one_namespace() {
        let grants = ["mq=a:9098,b:9098", "other=c:9098"].map(|text| text.parse().unwrap());

        assert_eq!(servers(&grants, "mq"), ["a:9098", "b:9098"]);
        assert!(servers(&grants, "third").is_empty());
        for invalid in ["a:9098", "=a:9098", "mq=", "mq=a", "mq=*.example:9098"] {
            assert!(invalid.parse::<IdentityGrant>().is_err(), "{invalid}");
        }
    }
}
