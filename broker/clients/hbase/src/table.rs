//! Finds the regions of a table in `hbase:meta`.

use crate::messages::{Columns, MetaLocations, Scan};
use crate::{Cell, Client, Durability, Error, Limit, RegionInfo, RegionSpecifier, TableName};
use bytes::Bytes;
use prost::Message;
use std::fmt;

const DEFAULT_NAMESPACE: &str = "default";
const BY_REGION_NAME: u32 = 1;

impl TableName {
    /// Parses `table` or `namespace:table`.
    #[must_use]
    pub fn new(name: &str) -> Self {
        let (namespace, qualifier) = name.split_once(':').unwrap_or((DEFAULT_NAMESPACE, name));
        Self { namespace: namespace.to_owned(), qualifier: qualifier.to_owned() }
    }
}

impl fmt::Display for TableName {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.namespace != DEFAULT_NAMESPACE {
            write!(formatter, "{}:", self.namespace)?;
        }
        formatter.write_str(&self.qualifier)
    }
}

/// A region and its location.
#[derive(Debug, Clone)]
pub struct Region {
    pub name: Bytes,
    pub info: RegionInfo,
    /// `host:port`. It is empty if the region has never been assigned.
    pub server: String,
}

impl Region {
    pub(crate) fn specifier(&self) -> RegionSpecifier {
        RegionSpecifier { kind: BY_REGION_NAME, name: self.name.clone() }
    }

    /// Parses a row of `hbase:meta`.
    fn parse(row: &[Cell]) -> Option<Self> {
        let value = |name: &str| row.iter().find(|cell| cell.qualifier == name).map(|cell| &*cell.value);
        let info = RegionInfo::decode(value("regioninfo")?.strip_prefix(b"PBUF")?).ok()?;
        let server = String::from_utf8_lossy(value("server").unwrap_or_default()).into_owned();
        Some(Self { name: row[0].row.clone(), info, server })
    }
}

/// A table with the locations that its regions had at the last lookup.
pub struct Table {
    pub client: Client,
    pub name: TableName,
    pub(crate) durability: Durability,
    regions: Vec<Region>,
}

impl Table {
    /// Locates a table. A table that does not exist has no regions.
    ///
    /// # Errors
    ///
    /// Those of [`Self::locate`].
    pub async fn open(client: Client, name: TableName, durability: Durability) -> Result<Self, Error> {
        let mut table = Self { client, name, durability, regions: Vec::new() };
        table.locate().await?;
        Ok(table)
    }

    /// Reads the current locations of the regions.
    ///
    /// # Errors
    ///
    /// When the registry or `hbase:meta` is unavailable.
    pub async fn locate(&mut self) -> Result<(), Error> {
        let MetaLocations { locations } = self.client.query_registry("GetMetaRegionLocations").await?;
        let primary = locations.into_iter().find(|location| location.region.replica == 0);
        let Some((server, info)) = primary.and_then(|location| Some((location.server?, location.region)))
        else {
            return Err(Error::Unavailable("hbase:meta has no region server".to_owned()));
        };
        let meta = Region { name: "hbase:meta,,1".into(), info, server: server.address() };
        let scan = Scan {
            columns: Columns {
                family: "info".to_owned(),
                qualifiers: vec!["regioninfo".into(), "server".into()],
            },
            start_row: format!("{},,", self.name).into(),
            // A space sorts before every character of a table name.
            stop_row: format!("{} ,,", self.name).into(),
            ..Scan::default()
        };
        let cells = self.client.scan(&meta, scan, Limit::NONE).await?.cells;
        let regions = cells.chunk_by(|one, next| one.row == next.row).filter_map(Region::parse);
        self.regions = regions.filter(|region| !region.info.is_offline && !region.info.is_split).collect();
        let servers = self.regions.iter().chain([&meta]).map(|region| region.server.clone());
        *self.client.cluster.known_servers.lock() = servers.filter(|server| !server.is_empty()).collect();
        Ok(())
    }

    /// The regions in the order of their keys.
    #[must_use]
    pub fn regions(&self) -> &[Region] {
        &self.regions
    }

    pub(crate) fn region_of(&self, row: &[u8]) -> Result<&Region, Error> {
        self.regions[..self.regions.partition_point(|region| region.info.start <= row)]
            .last()
            .filter(|region| {
                !region.server.is_empty() && (region.info.end.is_empty() || region.info.end > row)
            })
            .ok_or_else(|| {
                Error::Unavailable(format!("a region of table {} has no region server", self.name))
            })
    }
}
