//! Stores as processes of a test, on loopback. Their clients always get an endpoint and credentials, so none of them looks for
//! those of a cloud.

use anyhow::{Result, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use ring::hmac;
use serde_json::{Value, json};
use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;
use tempfile::TempDir;
use tidemill_contract::streams::StreamArchive;
use tidemill_e2e::broker::{free_port, request};
use tidemill_e2e::environment::required;
use tidemill_e2e::mosquitto::Endpoint;
use tidemill_e2e::process::Process;
use tidemill_e2e::wait::until;

/// For all that has to happen, even a JVM's start on a busy machine.
pub(crate) const PATIENCE: Duration = Duration::from_secs(150);
/// Valid base64, as Azure wants it.
pub(crate) const SECRET: &str = "hushhushhushhush";
/// Of Azure's shared access signatures.
const VERSION: &str = "2019-12-12";
const EXPIRY: &str = "2999-01-01T00:00:00Z";

/// Killed when dropped.
pub(crate) struct Server {
    pub(crate) archive: StreamArchive,
    pub(crate) process: Process,
    folder: TempDir,
}

/// The folder of a tool of `tools.sh`.
pub(crate) fn tool(name: &str) -> Result<PathBuf> {
    required(&format!("TIDEMILL_E2E_{name}")).map(PathBuf::from)
}

impl Server {
    pub(crate) async fn s3() -> Result<Self> {
        Self::s3_at("127.0.0.1").await
    }

    /// Only the S3 port is bound to `host`.
    pub(crate) async fn s3_at(host: &str) -> Result<Self> {
        let key = json!({"accessKey": "id", "secretKey": SECRET});
        let user = json!({"name": "broker", "credentials": [key], "actions": ["Read", "Write", "List"]});
        let credentials = format!("AWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY={SECRET}");
        Self::seaweedfs(host, &[user], "s3://archive/old messages", &credentials).await
    }

    /// Google's XML API is that of S3 with another login, so this server asks for none.
    pub(crate) async fn google() -> Result<Self> {
        let key = r#"{"private_key": "", "private_key_id": "", "client_email": "", "disable_oauth": true}"#;
        Self::seaweedfs("127.0.0.1", &[], "gs://archive/mqtt", key).await
    }

    /// With the bucket `archive`.
    async fn seaweedfs(host: &str, users: &[Value], url: &str, credentials: &str) -> Result<Self> {
        let (folder, port, filer) = (tempfile::tempdir()?, free_port()?, free_port()?);
        fs::write(folder.path().join("s3.json"), json!({ "identities": users }).to_string())?;
        let mut command = Command::new(tool("SEAWEEDFS")?.join("bin/weed"));
        command.args(["-logtostderr", "server", "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-dir=."]);
        command.args([
            "-master.telemetry=false",
            "-master.electionTimeout=1s",
            "-master.volumeSizeLimitMB=256",
        ]);
        command.args(["-volume.max=64", "-volume.minFreeSpace=0", "-filer.localSocket=filer.sock"]);
        command.args([
            "-s3",
            "-s3.port.iceberg=0",
            "-s3.localSocket=s3.sock",
            &format!("-s3.ip.bind={host}"),
        ]);
        command.arg(if users.is_empty() { "-s3.iam=false" } else { "-s3.config=s3.json" });
        // It would make a user of keys in the environment.
        command.env_clear();
        for (part, port) in
            [("master", free_port()?), ("volume", free_port()?), ("filer", filer), ("s3", port)]
        {
            command.args([format!("-{part}.port={port}"), format!("-{part}.port.grpc={}", free_port()?)]);
        }
        let mut server = Self::spawn(command, folder, url)?;
        server.archive.endpoint = Some(format!("http://{host}:{port}"));
        server.archive = server.with_credentials("keys", credentials)?;
        create(filer, "POST", "/buckets/archive/").await?;
        Ok(server)
    }

    /// Azurite with the container `archive`.
    pub(crate) async fn azure() -> Result<Self> {
        let port = free_port()?;
        let mut command = Command::new("node");
        command.arg(tool("AZURITE")?.join("node_modules/.bin/azurite-blob"));
        command.args(["--blobHost", "127.0.0.1", "--blobPort", &port.to_string(), "--disableTelemetry"]);
        command.args(["--inMemoryPersistence", "--skipApiVersionCheck"]);
        command.env("AZURITE_ACCOUNTS", format!("account:{SECRET}"));
        let mut server = Self::spawn(command, tempfile::tempdir()?, "az://archive")?;
        server.archive.endpoint = Some(format!("http://127.0.0.1:{port}/account"));
        server.archive = server.with_credentials(
            "keys",
            &format!("AZURE_STORAGE_ACCOUNT=account\nAZURE_STORAGE_KEY={SECRET}"),
        )?;
        let signature = sign(&format!("account\nwc\nb\nc\n\n{EXPIRY}\n\n\n{VERSION}\n"))?;
        create(port, "PUT", &format!("/account/archive?restype=container&sp=wc&ss=b&srt=c&{signature}"))
            .await?;
        Ok(server)
    }

    pub(crate) async fn hdfs() -> Result<Self> {
        let (folder, port) = (tempfile::tempdir()?, free_port()?);
        fs::write(folder.path().join("Hdfs.java"), include_str!("Hdfs.java"))?;
        let mut command = Command::new("java");
        command.args(["-Xmx512m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData"]);
        command.arg(format!("-Djava.io.tmpdir={}", folder.path().display()));
        command.arg("-cp").arg(tool("HADOOP")?.join("jars/*")).args(["Hdfs.java", "data", &port.to_string()]);
        let server = Self::spawn(command, folder, &format!("hdfs://127.0.0.1:{port}/archive"))?;
        server.process.wait_for_log("Cluster is active", PATIENCE).await?;
        Ok(server)
    }

    /// The archive with another credentials file.
    pub(crate) fn with_credentials(&self, file: &str, text: &str) -> Result<StreamArchive> {
        let path = self.folder.path().join(file);
        fs::write(&path, text)?;
        Ok(StreamArchive { credentials_file: Some(path), ..self.archive.clone() })
    }

    fn spawn(mut command: Command, folder: TempDir, url: &str) -> Result<Self> {
        command.current_dir(&folder);
        let archive = StreamArchive { url: url.into(), ..StreamArchive::default() };
        Ok(Self { archive, process: Process::start(command)?, folder })
    }
}

/// A shared access signature for the container.
pub(crate) fn azure_token() -> Result<String> {
    let fields = format!("rcwdl\n\n{EXPIRY}\n/blob/account/archive\n\n\n\n{VERSION}\nc\n\n\n\n\n\n");
    Ok(format!("sp=rcwdl&sr=c&{}", sign(&fields)?))
}

fn sign(fields: &str) -> Result<String> {
    let key = hmac::Key::new(hmac::HMAC_SHA256, &BASE64_STANDARD.decode(SECRET)?);
    let signature = BASE64_STANDARD.encode(hmac::sign(&key, fields.as_bytes()));
    Ok(format!("sv={VERSION}&se={EXPIRY}&sig={}", signature.replace('+', "%2B").replace('=', "%3D")))
}

async fn create(port: u16, method: &str, path: &str) -> Result<()> {
    until("a bucket", PATIENCE, || async {
        let (status, body) = request(&Endpoint::new("127.0.0.1", port), method, path).await?;
        ensure!([201, 409].contains(&status), "{status}: {body}");
        Ok(Some(()))
    })
    .await
}
