//! An OAuth 2.0 server that gives unsigned tokens for client credentials.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tidemill_contract::config::KafkaSasl;

/// The client `tidemill` with the secret `s3cret`, as HTTP's basic authentication has it.
const AUTHORIZATION: &str = "authorization: basic dglkzw1pbgw6cznjcmv0";

/// Ends with the test's process.
pub(crate) struct TokenServer {
    address: String,
    answered: Arc<AtomicUsize>,
}

impl TokenServer {
    /// Its tokens are valid for `life`.
    pub(crate) fn start(life: Duration) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let answered = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&answered);
        std::thread::spawn(move || {
            for connection in listener.incoming() {
                if answer(connection.unwrap(), life) {
                    counter.fetch_add(1, Ordering::Relaxed);
                }
            }
        });
        Self { address, answered }
    }

    /// Tokens that it gave.
    pub(crate) fn answered(&self) -> usize {
        self.answered.load(Ordering::Relaxed)
    }

    /// The section `kafka.sasl` of a client that gets its tokens here.
    pub(crate) fn sasl(&self, folder: &Path) -> KafkaSasl {
        let secret = folder.join("client-secret");
        std::fs::write(&secret, "s3cret\n").unwrap();
        let sasl = serde_json::json!({
            "mechanism": "OAUTHBEARER",
            "tokenEndpoint": format!("http://{}/token", self.address),
            "clientId": "tidemill",
            "clientSecretFile": secret,
            "scope": "kafka",
        });
        serde_json::from_value(sasl).unwrap()
    }
}

/// Returns whether the client got a token.
fn answer(connection: TcpStream, life: Duration) -> bool {
    let mut reader = BufReader::new(connection);
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        if reader.read_line(&mut head).unwrap() == 0 {
            return false;
        }
    }
    let head = head.to_lowercase();
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")).unwrap();
    let mut form = vec![0; length.parse().unwrap()];
    reader.read_exact(&mut form).unwrap();
    let is_known = head.contains(AUTHORIZATION) && form == b"grant_type=client_credentials&scope=kafka";
    let (status, body) = if is_known {
        ("200 OK", format!(r#"{{"access_token":"{}","expires_in":{}}}"#, token(life), life.as_secs()))
    } else {
        ("401 Unauthorized", r#"{"error":"invalid_client"}"#.to_owned())
    };
    let head = format!("HTTP/1.1 {status}\r\ncontent-type: application/json\r\nconnection: close\r\n");
    write!(reader.into_inner(), "{head}content-length: {}\r\n\r\n{body}", body.len()).unwrap();
    is_known
}

/// An unsigned JSON web token, which Kafka takes if it is told to.
fn token(life: Duration) -> String {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    let claims = format!(r#"{{"sub":"tidemill","iat":{},"exp":{}}}"#, now.as_secs(), (now + life).as_secs());
    format!("{}.{}.", URL_SAFE_NO_PAD.encode(r#"{"alg":"none"}"#), URL_SAFE_NO_PAD.encode(claims))
}
