//! How the operator itself reaches the Kafka of a cluster: with the Secrets that its brokers have as files.

use super::aws_identity;
use crate::controller::broker_config::kafka::{
    AWS_CREDENTIALS, CA, CERTIFICATE, CLIENT_SECRET, KEY, PASSWORD, SecretFile, TOKEN_CA, secret_files,
};
use k8s_openapi::api::core::v1::Secret;
use std::collections::{BTreeMap, BTreeSet};
use tidemill_contract::config;
use tidemill_crds::Kafka;
use tidemill_kafka::{
    AwsIam, AwsKey, Certificates, ClientSettings, Credentials, FailureLog, Identity, PrivateKey, Sasl, Tls,
    TokenSource, Unusable,
};

/// Which Kafka, and what the operator proves itself with.
#[derive(Debug, Clone, PartialEq)]
pub struct KafkaAccess {
    /// The section of the brokers' config file. The files in it are those of the brokers.
    pub kafka: config::Kafka,
    pub credentials: Credentials,
}

/// The Secrets that the spec names cannot be used. Each sentence names one of them.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}", .0.join("; "))]
pub struct SecretsError(pub Vec<String>);

impl KafkaAccess {
    /// Takes the credentials from `secrets`, which has those of [`secret_names`] that exist. `config` is what the brokers
    /// get of `spec`. `identity_servers` may receive a token of the operator's own AWS identity.
    ///
    /// # Errors
    ///
    /// [`SecretsError`] with everything that is missing, or the first content that is of no use.
    pub fn new(
        spec: &Kafka,
        config: config::Kafka,
        secrets: &BTreeMap<String, Secret>,
        identity_servers: &[&str],
    ) -> Result<Self, SecretsError> {
        let files = secret_files(spec);
        let missing: BTreeSet<_> = files.iter().filter_map(|file| missing(file, secrets)).collect();
        if !missing.is_empty() {
            return Err(SecretsError(missing.into_iter().collect()));
        }
        let contents = Contents { files, secrets };
        let mut credentials = Credentials::default();
        if config.tls.is_some() {
            let authorities = contents.parse(CA, Certificates::parse)?;
            credentials.tls = Some(Tls { authorities, identity: contents.identity()? });
        }
        if let Some(sasl) = &config.sasl {
            credentials.sasl = contents.sasl(sasl)?;
        }
        if matches!(credentials.sasl, Some(Sasl::AwsIam(AwsIam { key: None, .. }))) {
            aws_identity::check(&config, identity_servers).map_err(|reason| SecretsError(vec![reason]))?;
        }
        Ok(Self { kafka: config, credentials })
    }

    /// A Kafka that lets everybody in.
    #[must_use]
    pub fn open(bootstrap_servers: &str) -> Self {
        Self { kafka: config::Kafka::at(bootstrap_servers), credentials: Credentials::default() }
    }

    /// What goes wrong is told in the status of the cluster, not in the operator's log.
    #[must_use]
    pub fn settings(&self) -> ClientSettings {
        let settings = ClientSettings::new(&self.kafka, Some("operator"));
        let settings = settings.with_credentials(self.credentials.clone());
        ClientSettings { failures: FailureLog::Caller, ..settings }
    }
}

/// The names of the Secrets that the spec refers to.
#[must_use]
pub fn secret_names(kafka: &Kafka) -> BTreeSet<String> {
    secret_files(kafka).into_iter().map(|file| file.secret.to_owned()).collect()
}

fn missing(file: &SecretFile<'_>, secrets: &BTreeMap<String, Secret>) -> Option<String> {
    let SecretFile { secret, key, .. } = file;
    match secrets.get(*secret) {
        None => Some(format!("Secret {secret} does not exist")),
        Some(found) if content(found, key).is_none() => Some(format!("Secret {secret} has no key {key}")),
        Some(_) => None,
    }
}

fn content<'a>(secret: &'a Secret, key: &str) -> Option<&'a [u8]> {
    Some(&secret.data.as_ref()?.get(key)?.0)
}

struct Contents<'a> {
    files: Vec<SecretFile<'a>>,
    secrets: &'a BTreeMap<String, Secret>,
}

impl Contents<'_> {
    /// Reads what the brokers have as `file`. `None` if the spec names no Secret for it.
    fn parse<T>(
        &self,
        file: &str,
        parse: impl FnOnce(&[u8]) -> Result<T, Unusable>,
    ) -> Result<Option<T>, SecretsError> {
        let Some(SecretFile { secret, key, .. }) = self.files.iter().find(|named| named.file == file) else {
            return Ok(None);
        };
        let content = self.secrets.get(*secret).and_then(|secret| content(secret, key)).unwrap_or_default();
        parse(content).map(Some).map_err(|unusable| {
            let reason = match unusable {
                Unusable::NoPasswordForKey => "is encrypted; store it without a password".to_owned(),
                Unusable::NotText
                | Unusable::AwsKey(_)
                | Unusable::Empty
                | Unusable::SeveralLines
                | Unusable::Keystore
                | Unusable::NoCertificate
                | Unusable::DamagedCertificate
                | Unusable::NoPrivateKey => unusable.to_string(),
            };
            SecretsError(vec![format!("{key} of Secret {secret} {reason}")])
        })
    }

    fn identity(&self) -> Result<Option<Identity>, SecretsError> {
        let certificates = self.parse(CERTIFICATE, Certificates::parse)?;
        let key = self.parse(KEY, |content| PrivateKey::parse(content, None))?;
        Ok(certificates.zip(key).map(|(certificates, key)| Identity { certificates, key }))
    }

    fn sasl(&self, sasl: &config::KafkaSasl) -> Result<Option<Sasl>, SecretsError> {
        if sasl.mechanism == config::SaslMechanism::AwsMskIam {
            let key = self.parse(AWS_CREDENTIALS, AwsKey::parse)?;
            return Ok(Some(Sasl::AwsIam(AwsIam { region: sasl.region.clone().unwrap_or_default(), key })));
        }
        let secret = |file| self.parse(file, tidemill_kafka::Secret::parse);
        if let Some(client_secret) = secret(CLIENT_SECRET)? {
            return Ok(Some(Sasl::Token(TokenSource {
                endpoint: sasl.token_endpoint.clone().unwrap_or_default(),
                client_id: sasl.client_id.clone().unwrap_or_default(),
                client_secret,
                scope: sasl.scope.clone(),
                extensions: sasl.extensions.clone(),
                authorities: self.parse(TOKEN_CA, Certificates::parse)?,
            })));
        }
        let (mechanism, username) = (sasl.mechanism, sasl.username.clone().unwrap_or_default());
        Ok(secret(PASSWORD)?.map(|password| Sasl::Password { mechanism, username, password }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::controller::fixtures::{chosen_kafka_cluster, chosen_token_cluster};
    use crate::controller::validate::validate;
    use k8s_openapi::ByteString;
    use serde_json::json;
    use tidemill_crds::MqttCluster;

    fn secret(entries: &[(&str, &str)]) -> Secret {
        let data =
            entries.iter().map(|(key, text)| ((*key).to_owned(), ByteString(text.as_bytes().to_vec())));
        Secret { data: Some(data.collect()), ..Secret::default() }
    }

    fn access(
        cluster: &MqttCluster,
        secrets: &BTreeMap<String, Secret>,
    ) -> Result<KafkaAccess, SecretsError> {
        let config = validate(cluster).unwrap().config.kafka.unwrap();
        KafkaAccess::new(cluster.spec.kafka.as_ref().unwrap(), config, secrets, &["msk.invalid:9098"])
    }

    /// Creates no client, so no credentials are requested.
    fn iam_access(changes: serde_json::Value, credentials: &str) -> Result<Option<Sasl>, String> {
        let sasl = json!({"mechanism": "AWS_MSK_IAM", "region": "eu-west-1"});
        let mut kafka = json!({"bootstrapServers": "msk.invalid:9098", "tls": {}, "sasl": sasl});
        kafka.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
        let mut cluster = chosen_kafka_cluster();
        cluster.spec.kafka = serde_json::from_value(kafka).unwrap();
        let ca = rcgen::generate_simple_self_signed(["ca".to_owned()]).unwrap().cert.pem();
        let secrets = [("aws".to_owned(), secret(&[("credentials", credentials), ("ca.crt", &ca)]))].into();
        access(&cluster, &secrets).map(|access| access.credentials.sasl).map_err(|error| error.to_string())
    }

    #[test]
    fn the_aws_identity_of_the_operator_is_used_only_for_allowed_servers() {
        assert!(matches!(iam_access(json!({}), ""), Ok(Some(Sasl::AwsIam(AwsIam { key: None, .. })))));

        for (changes, expected) in [
            (json!({"bootstrapServers": "msk.invalid:9099"}), "awsIdentityFor"),
            (json!({"bootstrapServers": "msk.invalid:9098,other.invalid:9098"}), "for other.invalid:9098"),
            (json!({"tls": {"caSecretName": "aws"}}), "default TLS settings"),
            (json!({"client": {"ssl.cipher.suites": "ALL"}}), "default TLS settings"),
        ] {
            let error = iam_access(changes, "").unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn an_aws_key_from_a_secret_works_for_any_server_and_has_no_fallback() {
        let sasl = json!({"mechanism": "AWS_MSK_IAM", "region": "eu-west-1", "secretName": "aws"});
        let changes = json!({"bootstrapServers": "other.invalid:9098", "sasl": sasl});

        let access = iam_access(changes.clone(), "AWS_ACCESS_KEY_ID=a\nAWS_SECRET_ACCESS_KEY=b");

        assert!(matches!(access, Ok(Some(Sasl::AwsIam(AwsIam { key: Some(_), .. })))));
        assert!(iam_access(changes, "").unwrap_err().starts_with("credentials of Secret aws is not a valid"));
    }

    #[test]
    fn secrets_and_keys_that_are_missing_are_all_named() {
        let user = secret(&[("user.crt", "x"), ("user.password", "x")]);
        let secrets = BTreeMap::from([("tidemill".to_owned(), user)]);

        let missing = access(&chosen_kafka_cluster(), &secrets).unwrap_err();

        assert_eq!(
            missing.to_string(),
            "Secret kafka-cluster-ca-cert does not exist; Secret tidemill has no key password; \
             Secret tidemill has no key user.key"
        );
    }

    #[test]
    fn the_user_has_the_name_of_the_secret_unless_the_spec_names_one() {
        let mut cluster = chosen_kafka_cluster();
        let kafka = cluster.spec.kafka.as_mut().unwrap();
        kafka.tls = None;
        let secrets = BTreeMap::from([("tidemill".to_owned(), secret(&[("password", "hunter2\n")]))]);
        let user = |cluster: &MqttCluster| match access(cluster, &secrets).unwrap().credentials.sasl {
            Some(Sasl::Password { username, password, .. }) => (username, password.reveal().to_owned()),
            other => panic!("{other:?}"),
        };

        assert_eq!(user(&cluster), ("devices".to_owned(), "hunter2".to_owned()));
        cluster.spec.kafka.as_mut().unwrap().sasl.as_mut().unwrap().username = None;
        assert_eq!(user(&cluster).0, "tidemill");
    }

    #[test]
    fn content_that_is_of_no_use_is_told_with_its_key_and_secret() {
        let client = secret(&[("clientSecret", "hunter2")]);
        let authority = secret(&[("ca.crt", "no certificate")]);
        let secrets = BTreeMap::from([("client".to_owned(), client), ("login-ca".to_owned(), authority)]);

        let refused = access(&chosen_token_cluster(), &secrets).unwrap_err().to_string();

        assert!(refused.starts_with("ca.crt of Secret login-ca has no certificate"), "{refused}");
    }
}
