//! How brokers and operator reach Kafka. Secrets take the place of the files in the config file of a broker, with the
//! keys that Strimzi writes.

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;
use std::collections::BTreeMap;
use tidemill_contract::config::SaslMechanism;

/// TLS for connections to Kafka. Brokers reload changed Secrets without a restart.
#[skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, KubeSchema, Default)]
#[serde(rename_all = "camelCase")]
pub struct KafkaTls {
    /// Name of the Secret with Kafka's CA certificate in the key `ca.crt`. Strimzi names it
    /// `<kafka>-cluster-ca-cert`. Default: public CAs.
    #[schemars(length(min = 1, max = 253))]
    pub ca_secret_name: Option<String>,
    /// Name of the Secret with a client certificate in the key `user.crt` and its private key in `user.key`. Strimzi
    /// names it after the `KafkaUser`. Default: no client certificate.
    #[schemars(length(min = 1, max = 253))]
    pub secret_name: Option<String>,
}

/// SASL authentication to Kafka. Brokers reload changed Secrets without a restart.
#[skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[x_kube(
    validation = Rule::new("self.mechanism != 'OAUTHBEARER' || (has(self.tokenEndpoint) && has(self.clientId))")
        .message("OAUTHBEARER requires tokenEndpoint and clientId"),
    validation = Rule::new("self.mechanism == 'OAUTHBEARER' || !(has(self.tokenEndpoint) || has(self.clientId) || has(self.scope) || has(self.caSecretName))")
        .message("tokenEndpoint, clientId, scope and caSecretName require mechanism: OAUTHBEARER"),
    validation = Rule::new("self.mechanism != 'OAUTHBEARER' || !has(self.username)")
        .message("username is not allowed with OAUTHBEARER; use clientId")
        .field_path(".username"),
    validation = Rule::new("self.mechanism == 'OAUTHBEARER' || !has(self.extensions)")
        .message("extensions requires mechanism: OAUTHBEARER"),
    validation = Rule::new("self.mechanism == 'AWS_MSK_IAM' || has(self.secretName)")
        .message("secretName is required unless the mechanism is AWS_MSK_IAM"),
    validation = Rule::new("(self.mechanism == 'AWS_MSK_IAM') == has(self.region)")
        .message("region is required with AWS_MSK_IAM, and not allowed otherwise")
)]
#[serde(rename_all = "camelCase")]
pub struct KafkaSasl {
    /// SASL mechanism: `PLAIN`, `SCRAM-SHA-256`, `SCRAM-SHA-512`, `OAUTHBEARER` or `AWS_MSK_IAM`. Required.
    pub mechanism: SaslMechanism,
    /// Allows `PLAIN` and `OAUTHBEARER` without `tls`. The password or token is then not encrypted. Default: `false`.
    pub allow_plaintext: Option<bool>,
    /// Name of the Secret with the password in the key `password`. Strimzi names it after the `KafkaUser`. With
    /// `OAUTHBEARER`, the Secret contains the client secret in the key `clientSecret`. With `AWS_MSK_IAM`, it contains
    /// an AWS credentials file in the key `credentials`. Required, except with `AWS_MSK_IAM` and the IAM role of the pod.
    #[schemars(length(min = 1, max = 253))]
    pub secret_name: Option<String>,
    /// SASL username. Only for `PLAIN` and SCRAM. Default: the name of the Secret, as with Strimzi.
    #[schemars(length(min = 1, max = 253))]
    pub username: Option<String>,
    /// URL of the OAuth 2.0 token endpoint for the client credentials grant, as `https://host/path`. Required with
    /// `OAUTHBEARER`, and not allowed otherwise.
    #[schemars(length(min = 1, max = 2048), regex(pattern = "^https?://[^/]"))]
    pub token_endpoint: Option<String>,
    /// OAuth 2.0 client ID. Required with `OAUTHBEARER`, and not allowed otherwise.
    #[schemars(length(min = 1, max = 253))]
    pub client_id: Option<String>,
    /// OAuth 2.0 scope to request. Requires `OAUTHBEARER`. Default: the server's default scope.
    #[schemars(length(min = 1, max = 1024))]
    pub scope: Option<String>,
    /// Name of the Secret with the CA certificate of the token endpoint in the key `ca.crt`. Requires `OAUTHBEARER`.
    /// Default: public CAs.
    #[schemars(length(min = 1, max = 253))]
    pub ca_secret_name: Option<String>,
    /// SASL extensions, such as `logicalCluster` and `identityPoolId` for Confluent Cloud. Requires `OAUTHBEARER`.
    /// Default: none.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 16))]
    pub extensions: BTreeMap<String, SaslExtension>,
    /// AWS region of the MSK cluster. Required with `AWS_MSK_IAM`, and not allowed otherwise.
    #[schemars(length(min = 1, max = 32))]
    pub region: Option<String>,
}

/// Value of a SASL extension.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(transparent)]
pub struct SaslExtension(#[schemars(length(min = 1, max = 1024))] pub String);

/// Value of a librdkafka property.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(transparent)]
pub struct ClientSetting(#[schemars(length(min = 0, max = 1024))] pub String);
