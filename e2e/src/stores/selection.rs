//! Selects the store of a test with `TIDEMILL_E2E_STORE`. The default is Kafka.

use super::{Database, Section, Topology, store_name};
use crate::environment::kafka;
use crate::kafka::{KafkaCluster, Settings};
use anyhow::{Result, bail};
use serde_json::{Value, json};
use tokio::sync::OnceCell;

/// A database product.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Valkey,
    Postgres,
    Hbase,
}

impl Kind {
    /// The database in `TIDEMILL_E2E_STORE`, or `None` for Kafka.
    ///
    /// # Errors
    ///
    /// When the variable has an unknown value.
    pub fn selected() -> Result<Option<Self>> {
        match std::env::var("TIDEMILL_E2E_STORE").unwrap_or_default().as_str() {
            "" | "kafka" => Ok(None),
            "valkey" => Ok(Some(Self::Valkey)),
            "postgres" => Ok(Some(Self::Postgres)),
            "hbase" => Ok(Some(Self::Hbase)),
            other => bail!("TIDEMILL_E2E_STORE is {other:?}; expected kafka, valkey, postgres or hbase"),
        }
    }

    /// # Errors
    ///
    /// When the database is not installed, or does not start.
    pub async fn start(self, topology: Topology) -> Result<Box<dyn Database>> {
        Ok(match self {
            Self::Valkey => Box::new(super::valkey::ValkeyServers::start(topology).await?),
            Self::Postgres => Box::new(super::postgres::PostgresServers::start(topology).await?),
            Self::Hbase => Box::new(super::hbase::HbaseServers::start(topology).await?),
        })
    }

    /// One server for all tests of this process. A test must not freeze or reconfigure it.
    ///
    /// # Errors
    ///
    /// As [`Self::start`].
    pub async fn shared(self) -> Result<&'static dyn Database> {
        static SERVERS: [OnceCell<Box<dyn Database>>; 3] = [const { OnceCell::const_new() }; 3];
        let start = || Box::pin(self.start(Topology::Single));
        Ok(SERVERS[self as usize].get_or_try_init(start).await?.as_ref())
    }
}

/// How one broker of a cluster reaches its store.
#[derive(Debug, Clone)]
pub enum Store {
    /// The bootstrap servers.
    Kafka(String),
    Database(Box<Section>),
}

impl Store {
    /// A new store on the shared server of the selected kind.
    ///
    /// # Errors
    ///
    /// When that server is not available.
    pub async fn selected() -> Result<Self> {
        Ok(match Kind::selected()? {
            None => Self::Kafka(kafka()?),
            Some(kind) => kind.shared().await?.section(&store_name("cluster")).into(),
        })
    }
}

impl From<Section> for Store {
    fn from(section: Section) -> Self {
        Self::Database(Box::new(section))
    }
}

/// A server of the selected kind that belongs to one test.
pub enum OwnServer {
    Kafka(Box<KafkaCluster>),
    Database(Box<dyn Database>),
}

impl OwnServer {
    /// # Errors
    ///
    /// When the server is not installed, or does not start.
    pub async fn start() -> Result<Self> {
        Ok(match Kind::selected()? {
            None => Self::Kafka(Box::new(KafkaCluster::start(Settings::default()).await?)),
            Some(kind) => Self::Database(kind.start(Topology::Single).await?),
        })
    }

    #[must_use]
    pub fn new_store(&self) -> Store {
        match self {
            Self::Kafka(kafka) => Store::Kafka(kafka.bootstrap_servers()),
            Self::Database(database) => database.section(&store_name("cluster")).into(),
        }
    }

    /// # Errors
    ///
    /// When the server has exited.
    pub fn freeze(&self) -> Result<()> {
        match self {
            Self::Kafka(kafka) => kafka.freeze(1),
            Self::Database(database) => database.freeze(),
        }
    }

    /// # Errors
    ///
    /// When the server has exited.
    pub fn thaw(&self) -> Result<()> {
        match self {
            Self::Kafka(kafka) => kafka.thaw(1),
            Self::Database(database) => database.thaw(),
        }
    }
}

/// The `kafka` section of a bridge to the shared Kafka. It is empty if that Kafka is also the selected store.
///
/// # Errors
///
/// When there is no shared Kafka.
pub fn bridge_kafka() -> Result<Value> {
    Ok(if Kind::selected()?.is_none() { json!({}) } else { json!({"bootstrapServers": kafka()?}) })
}
