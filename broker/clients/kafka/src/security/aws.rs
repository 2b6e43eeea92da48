//! Tokens for the IAM access control of Amazon MSK. A token is a URL that is presigned with AWS Signature Version 4.
//! Only MSK receives it; the URL is never requested.

use super::credentials::Unusable;
use super::token_request::{REQUEST_MAX, Token};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jiff::Timestamp;
use object_store::RetryConfig;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, AwsCredential};
use ring::{digest, hmac};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tidemill_contract::cloud::credentials::{AWS, unsupported_profile};
use tidemill_contract::cloud::{aws_endpoint, aws_role, reason};
use tidemill_contract::text::decode_lossy;

/// A signature is valid for 15 minutes, but the temporary credentials of a role can expire 5 minutes after a request.
const TOKEN_LIFETIME: Duration = Duration::from_secs(300);
const ALGORITHM: &str = "AWS4-HMAC-SHA256";

/// The settings of the mechanism `AWS_MSK_IAM`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AwsIam {
    pub region: String,
    /// `None` selects the identity of this process.
    pub key: Option<AwsKey>,
}

/// An access key, with its session token if it is temporary.
#[derive(Clone, PartialEq, Eq)]
pub struct AwsKey(Arc<AwsCredential>);

impl fmt::Debug for AwsKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("<secret>")
    }
}

impl AwsKey {
    /// Parses a credentials file, which has the same format as for an archive in S3.
    ///
    /// # Errors
    ///
    /// If a line is invalid or the key is incomplete.
    pub fn parse(content: &[u8]) -> Result<Self, Unusable> {
        let mut values = AWS.parse(&decode_lossy(content)).map_err(Unusable::AwsKey)?;
        Ok(Self(Arc::new(AwsCredential {
            key_id: values.remove("AWS_ACCESS_KEY_ID").unwrap_or_default(),
            secret_key: values.remove("AWS_SECRET_ACCESS_KEY").unwrap_or_default(),
            token: values.remove("AWS_SESSION_TOKEN"),
        })))
    }
}

impl AwsIam {
    pub(super) async fn token(&self) -> Result<Token, String> {
        let key = match &self.key {
            Some(key) => key.clone(),
            None => {
                let environment = std::env::vars_os()
                    .filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
                process_key(environment, &self.region).await?
            }
        };
        let now = Timestamp::now();
        let url = presign(&key.0, &self.region, now) + "&User-Agent=tidemill";
        Ok(Token {
            value: URL_SAFE_NO_PAD.encode(url),
            expires: now.as_duration().unsigned_abs() + TOKEN_LIFETIME,
        })
    }
}

/// Uses the credential chain of the S3 client. Nothing is cached, because MSK rejects credentials that expire soon.
async fn process_key(
    environment: impl Iterator<Item = (String, String)>,
    region: &str,
) -> Result<AwsKey, String> {
    let settings = AWS.combine(environment, None).map_err(|error| error.to_string())?;
    if let Some(message) = unsupported_profile(&settings) {
        return Err(message.to_owned());
    }
    aws_role::incomplete(&settings).map_or_else(|| aws_role::check(&settings), Err)?;
    // The HTTP client panics without a provider. An error means that one is installed.
    let _ = rustls::crypto::ring::default_provider().install_default();
    let mut builder =
        AmazonS3Builder::new().with_config(AmazonS3ConfigKey::StsEndpoint, aws_endpoint("sts", region));
    for (name, value) in settings {
        if let Ok(key) = name.to_ascii_lowercase().parse() {
            builder = builder.with_config(key, value);
        }
    }
    let retry = RetryConfig { max_retries: 1, ..RetryConfig::default() };
    let builder = builder.with_bucket_name("unused").with_s3_express(false).with_retry(retry);
    let request = async { builder.build()?.credentials().get_credential().await };
    let cause = match tokio::time::timeout(REQUEST_MAX, request).await {
        Ok(Ok(credential)) => return Ok(AwsKey(credential)),
        Ok(Err(error)) => reason::of(&error),
        Err(_) => format!("no response within {} s", REQUEST_MAX.as_secs()),
    };
    Err(format!(
        "no credentials ({cause}); assign an IAM role to the pod or machine, or configure an access key"
    ))
}

fn presign(credential: &AwsCredential, region: &str, time: Timestamp) -> String {
    let hash = |text: &str| hex::encode(digest::digest(&digest::SHA256, text.as_bytes()));
    let host = format!("kafka.{region}.amazonaws.com");
    let scope = format!("{}/{region}/kafka-cluster/aws4_request", time.strftime("%Y%m%d"));
    let time = time.strftime("%Y%m%dT%H%M%SZ");
    let session = credential.token.as_ref().map(|token| format!("&X-Amz-Security-Token={}", encode(token)));
    // The parameters must be sorted by name.
    let query = format!(
        "Action=kafka-cluster%3AConnect&X-Amz-Algorithm={ALGORITHM}&X-Amz-Credential={}&X-Amz-Date={time}\
         &X-Amz-Expires=900{}&X-Amz-SignedHeaders=host",
        encode(&format!("{}/{scope}", credential.key_id)),
        session.unwrap_or_default(),
    );
    let request = format!("GET\n/\n{query}\nhost:{host}\n\nhost\n{}", hash(""));
    let sign = |key: Vec<u8>, text: &str| {
        hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), text.as_bytes()).as_ref().to_vec()
    };
    let key = scope.split('/').fold(format!("AWS4{}", credential.secret_key).into_bytes(), sign);
    let signature = sign(key, &format!("{ALGORITHM}\n{time}\n{scope}\n{}", hash(&request)));
    format!("https://{host}/?{query}&X-Amz-Signature={}", hex::encode(signature))
}

/// Percent-encodes all but the unreserved characters of RFC 3986.
fn encode(text: &str) -> String {
    let form: String = form_urlencoded::byte_serialize(text.as_bytes()).collect();
    form.replace('+', "%20").replace('*', "%2A").replace("%7E", "~")
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustls::pki_types::PrivateKeyDer;
    use std::collections::BTreeMap;
    use std::io::{BufRead as _, BufReader, Write as _};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    /// The expected values were computed offline with aws-msk-iam-sasl-signer-python 1.0.2.
    #[test]
    fn the_signature_equals_that_of_the_aws_signer() {
        let url = |token: Option<&str>| {
            let (key_id, secret_key) = ("AKIDEXAMPLE".into(), "dummy/secret+key".into());
            let credential = AwsCredential { key_id, secret_key, token: token.map(str::to_owned) };
            presign(&credential, "eu-central-1", "2026-01-02T03:04:05Z".parse().unwrap())
        };

        assert_eq!(
            url(None),
            "https://kafka.eu-central-1.amazonaws.com/?Action=kafka-cluster%3AConnect&X-Amz-Algorithm=AWS4-HMAC-SHA256\
             &X-Amz-Credential=AKIDEXAMPLE%2F20260102%2Feu-central-1%2Fkafka-cluster%2Faws4_request\
             &X-Amz-Date=20260102T030405Z&X-Amz-Expires=900&X-Amz-SignedHeaders=host\
             &X-Amz-Signature=9b2ed149cee0602a4b6e3fabe2778a6c3641ce61d532f9b1878cc99a71876765"
        );
        let temporary = url(Some("session/+= ~*token"));
        assert!(temporary.contains("&X-Amz-Security-Token=session%2F%2B%3D%20~%2Atoken&"));
        assert!(temporary.ends_with("=be75df06edc3eeb09225d25f47d9de67f4a19a18be0856267a003ec0976928fc"));
    }

    /// Every endpoint of the credential chain is one local mock. The environment of the test process is not used.
    /// An explicit proxy disables the proxy variables of the process.
    fn with_mock(url: &str, variables: &[(&str, &str)]) -> impl Iterator<Item = (String, String)> + use<> {
        let endpoints =
            ["AWS_METADATA_ENDPOINT", "AWS_ENDPOINT_URL_STS", "AWS_PROXY_URL"].map(|name| (name, url));
        let all = [&endpoints[..], &[("AWS_PROXY_EXCLUDES", "127.0.0.1")], variables].concat();
        all.into_iter()
            .map(|(name, value)| (name.into(), value.into()))
            .collect::<BTreeMap<String, String>>()
            .into_iter()
    }

    async fn key_of_pod(status: &str, body: &str, profile: &str) -> Result<AwsKey, String> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/", listener.local_addr().unwrap());
        let token = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&token, "pod-token").unwrap();
        let environment = [
            ("AWS_CONTAINER_CREDENTIALS_FULL_URI", url.as_str()),
            ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", token.path().to_str().unwrap()),
            ("AWS_PROFILE", profile),
        ];
        let environment = with_mock(&url, &environment);
        let serve = async {
            let (mut connection, _) = listener.accept().await.unwrap();
            let mut request = String::new();
            while !request.ends_with("\r\n\r\n") {
                request.push(connection.read_u8().await.unwrap().into());
            }
            assert!(request.contains("authorization: pod-token"), "{request}");
            let response = format!("HTTP/1.1 {status}\r\ncontent-length: {}\r\n\r\n{body}", body.len());
            connection.write_all(response.as_bytes()).await.unwrap();
            std::future::pending().await
        };
        tokio::select! {
            key = process_key(environment, "eu-central-1") => key,
            never = serve => never,
        }
    }

    #[tokio::test]
    async fn the_role_of_a_pod_provides_the_key() {
        let body =
            r#"{"AccessKeyId":"a","SecretAccessKey":"b","Token":"c","Expiration":"2999-01-01T00:00:00Z"}"#;
        let expected = AwsKey::parse(b"AWS_ACCESS_KEY_ID=a\nAWS_SECRET_ACCESS_KEY=b\nAWS_SESSION_TOKEN=c");

        assert_eq!(key_of_pod("200 OK", body, "").await, Ok(expected.unwrap()));
        let error = key_of_pod("200 OK", body, "production").await.unwrap_err();
        assert!(error.starts_with("AWS_PROFILE is not supported"), "{error}");
    }

    #[tokio::test]
    async fn a_denied_role_is_reported_without_the_response_body() {
        let error =
            key_of_pod("403 Forbidden", "<Code>AccessDenied</Code><T>hush</T>", "").await.unwrap_err();

        assert!(error.contains("AccessDenied") && error.contains("assign an IAM role"), "{error}");
        assert!(!error.contains("hush"), "{error}");
    }

    async fn key_of_web_identity(status: &str, body: &str) -> Result<AwsKey, String> {
        let _ = rustls::crypto::ring::default_provider().install_default();
        let key = rcgen::KeyPair::generate().unwrap();
        let certificate = rcgen::CertificateParams::default().self_signed(&key).unwrap().der().clone();
        let tls = rustls::ServerConfig::builder().with_no_client_auth();
        let tls = tls.with_single_cert(vec![certificate], PrivateKeyDer::Pkcs8(key.serialize_der().into()));
        let session = rustls::ServerConnection::new(Arc::new(tls.unwrap())).unwrap();
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("https://{}/", listener.local_addr().unwrap());
        let response = format!("HTTP/1.1 {status}\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        std::thread::spawn(move || {
            let mut stream = rustls::StreamOwned::new(session, listener.accept().unwrap().0);
            let lines = BufReader::new(&mut stream).lines().map(Result::unwrap);
            let request: String = lines.take_while(|line| !line.is_empty()).collect();
            assert!(request.contains("RoleArn=role&") && request.contains("Token=hush"), "{request}");
            stream.write_all(response.as_bytes()).unwrap();
            stream.flush().unwrap();
        });
        let token = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&token, "hush").unwrap();
        let variables = [
            ("AWS_WEB_IDENTITY_TOKEN_FILE", token.path().to_str().unwrap()),
            ("AWS_ROLE_ARN", "role"),
            ("AWS_ALLOW_INVALID_CERTIFICATES", "true"),
        ];
        process_key(with_mock(&url, &variables), "eu-central-1").await
    }

    #[tokio::test]
    async fn a_web_identity_provides_the_key() {
        let body = "<Response><AssumeRoleWithWebIdentityResult><Credentials><AccessKeyId>a</AccessKeyId>\
                    <SecretAccessKey>b</SecretAccessKey><SessionToken>c</SessionToken>\
                    <Expiration>2999-01-01T00:00:00Z</Expiration>\
                    </Credentials></AssumeRoleWithWebIdentityResult></Response>";
        let expected = AwsKey::parse(b"AWS_ACCESS_KEY_ID=a\nAWS_SECRET_ACCESS_KEY=b\nAWS_SESSION_TOKEN=c");

        assert_eq!(key_of_web_identity("200 OK", body).await, Ok(expected.unwrap()));
    }

    #[tokio::test]
    async fn sts_errors_contain_no_token() {
        for (status, body, expected) in [
            ("403 Forbidden", "<Code>AccessDenied</Code><T>hush</T>", "AccessDenied"),
            ("200 OK", r#"{"Token":"hush"}"#, "Invalid AssumeRoleWithWebIdentity response"),
        ] {
            let error = key_of_web_identity(status, body).await.unwrap_err();
            assert!(error.contains(expected) && !error.contains("hush"), "{error}");
        }
    }

    #[tokio::test]
    async fn invalid_role_variables_are_reported() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/", listener.local_addr().unwrap());
        let with_space = format!("{url}a b");
        let file = tempfile::NamedTempFile::new().unwrap();
        let pod = ("AWS_CONTAINER_CREDENTIALS_FULL_URI", url.as_str());
        let token = ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", file.path().to_str().unwrap());
        let web = ("AWS_WEB_IDENTITY_TOKEN_FILE", token.1);
        let sts = ("AWS_ENDPOINT_URL_STS", with_space.as_str());

        for (variables, content, expected) in [
            (vec![pod], "t", "requires AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"),
            (vec![web], "t", "requires AWS_ROLE_ARN"),
            (vec![pod, token], "t\n", "contains a newline"),
            (vec![(pod.0, sts.1), token], "t", "FULL_URI is not a valid"),
            (vec![web, ("AWS_ROLE_ARN", "role"), sts], "t", "STS is not a valid"),
        ] {
            std::fs::write(&file, content).unwrap();
            let error = process_key(with_mock(&url, &variables), "eu-central-1").await.unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
