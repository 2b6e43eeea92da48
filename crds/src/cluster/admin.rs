//! The admin API inside the Kubernetes cluster.

use kube::KubeSchema;
use serde::{Deserialize, Serialize};

/// The admin API.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Admin {
    /// Serves the admin API at the Service `<cluster>-admin`, to clients with the certificate of the Secret
    /// `<cluster>-admin-client`. `{}` is enough.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls: Option<AdminTls>,
}

/// The admin API for clients with a certificate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct AdminTls {
    /// Port of the brokers and of the Service, 1024 or higher. Not that of a listener, and not 7883, 8080 or 8081.
    #[serde(default = "default_port")]
    #[schemars(range(min = 1024, max = 65535))]
    #[x_kube(validation = Rule::new("!(self in [7883, 8080, 8081])")
        .message("the ports 7883, 8080 and 8081 are taken by the brokers' own ports"))]
    pub port: u16,
}

fn default_port() -> u16 {
    8443
}
