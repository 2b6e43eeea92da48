//! The admin API inside the Kubernetes cluster.

use super::file::FileSource;
use kube::KubeSchema;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;
use tidemill_contract::config::AdminJwt;

/// Access to the admin API.
#[skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Admin {
    /// Exposes the admin API with mutual TLS on the Service `<cluster>-admin`. The client certificate is in the
    /// Secret `<cluster>-admin-client`. Set `{}` to enable it. Default: disabled.
    pub tls: Option<AdminTls>,
    /// File with a bearer token of at least 16 bytes for read-only access to the admin API and the web console. The
    /// Service `<cluster>-console` exposes both on port 8080, without TLS. Default: none.
    pub read_only_token_file: Option<FileSource>,
    /// Accepts the tokens of an identity provider on the Service `<cluster>-console`. Default: disabled.
    pub jwt: Option<AdminJwt<FileSource>>,
    /// Serves the admin API without a login on `127.0.0.1:8081` of each pod, even if MQTT authentication or an ACL is
    /// configured. Sidecars and every port forward then have the role `admin`. Default: `false`.
    pub anonymous: Option<bool>,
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
