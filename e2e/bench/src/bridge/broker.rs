//! A standalone broker with the embedded log.

use anyhow::Result;
use serde_json::{Value, json};
use tempfile::TempDir;
use tidemill_contract::admin::bridges::BridgeStatus;
use tidemill_e2e::broker::{Broker, get};

pub(super) const BRIDGE: &str = "bench";
/// Above the size of the largest `--buffer`.
pub(super) const BACKLOG_BYTES_MAX: u64 = 16 << 30;

pub(super) struct BridgeBroker {
    pub(super) process: Broker,
    folder: TempDir,
}

impl BridgeBroker {
    pub(super) async fn start(bridges: &[Value]) -> Result<Self> {
        let folder = tempfile::tempdir()?;
        let queue = json!({ "messages": 100_000_000, "bytes": BACKLOG_BYTES_MAX });
        // Clean sessions apply no back-pressure, so their mailboxes must hold an inbound backlog.
        let limits = json!({ "mailboxMessages": 60_000, "mailboxBytes": 64 << 20 });
        let config = json!({ "bridges": bridges, "limits": limits, "sessions": { "queue": queue } });
        let config = serde_json::from_value(config)?;
        Ok(Self { process: Broker::start(folder.path(), config, &[]).await?, folder })
    }

    /// Changes the config file. Does not wait until the broker has read it.
    pub(super) fn set_bridge(&self, bridge: &Value) -> Result<()> {
        let [current, next] = ["broker.yaml", "next.yaml"].map(|name| self.folder.path().join(name));
        let mut config: Value = serde_json::from_slice(&std::fs::read(&current)?)?;
        config["bridges"] = json!([bridge]);
        std::fs::write(&next, config.to_string())?;
        Ok(std::fs::rename(next, current)?)
    }

    pub(super) async fn sent(&self) -> Result<usize> {
        Ok(self.process.metric(&format!("tidemill_bridge_sent_total{{bridge=\"{BRIDGE}\"}}")).await? as usize)
    }

    pub(super) async fn backlog(&self) -> Result<u64> {
        let (_, body) = get(self.process.admin(), &format!("/v1/bridges/{BRIDGE}")).await?;
        Ok(serde_json::from_str::<BridgeStatus>(&body)?.backlog)
    }
}
