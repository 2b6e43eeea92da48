//! The admin API inside the Kubernetes cluster.

use super::file::FileSource;
use kube::KubeSchema;
use serde::{Deserialize, Serialize};

/// Access to the admin API.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Admin {
    /// Exposes the admin API with mutual TLS on the Service `<cluster>-admin`. The client certificate is in the
    /// Secret `<cluster>-admin-client`. Set `{}` to enable it. Default: disabled.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls: Option<AdminTls>,
    /// File with a bearer token of at least 16 bytes for read-only access to the admin API and the web console. The
    /// Service `<cluster>-console` exposes both on port 8080, without TLS. Default: none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub read_only_token_file: Option<FileSource>,
}

/// The admin API with mutual TLS.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct AdminTls {
    /// Container port and Service port of the admin API, 1024 or higher. It must differ from the listener ports and
    /// from 7883, 8080 and 8081. Default: 8443.
    #[serde(default = "default_port")]
    #[schemars(range(min = 1024, max = 65535))]
    #[x_kube(validation = Rule::new("!(self in [7883, 8080, 8081])")
        .message("ports 7883, 8080 and 8081 are reserved by the broker; choose another port"))]
    pub port: u16,
}

fn default_port() -> u16 {
    8443
}
