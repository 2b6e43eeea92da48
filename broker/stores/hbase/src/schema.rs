//! Creates the table and checks its settings. Only these steps need the HBase master.

use crate::connection::HbaseConnection;
use crate::failure::{Failure, Result};
use crate::layout::FAMILIES;
use bytes::Bytes;
use std::time::Duration;
use tidemill_hbase::{Error, Family, Table, TableName};
use tidemill_store_remote::adapter::CallError;

const MASTER_TIMEOUT: Duration = Duration::from_millis(1_500);
const REGIONS_MAX: usize = 16;
const VERSION_MIN: [u32; 2] = [2, 5];
/// The stored form of `FOREVER`.
const NO_TTL: &str = "2147483647";
const MASTER_UNAVAILABLE: &str = "the HBase master is unavailable, so the table settings are not checked";

/// The last result from the master. It stays in effect while the master is unavailable.
#[derive(Debug, Clone, Default)]
pub(crate) struct LastCheck {
    version: String,
    rejection: Option<String>,
}

/// Returns the product with its version, and the warnings.
pub(crate) async fn check(to: &HbaseConnection) -> Result<(String, Vec<String>)> {
    let result = tokio::time::timeout(MASTER_TIMEOUT, query_master(&to.table)).await;
    let (mut last, mut warnings) = (to.shared.last_check.lock(), Vec::new());
    match result {
        Ok(Ok(check)) => *last = check,
        Ok(Err(error)) if error.is("AccessDeniedException") => return Err(error.into()),
        failed => {
            tracing::debug!(?failed, "cannot query the HBase master");
            warnings.push(MASTER_UNAVAILABLE.to_owned());
        }
    }
    match &last.rejection {
        Some(reason) => Err(CallError::Unusable(reason.clone()).into()),
        None => Ok((format!("HBase {}", last.version).trim_end().to_owned(), warnings)),
    }
}

pub(crate) async fn create_table(to: &mut HbaseConnection) -> Result<()> {
    let Table { client, name, .. } = &to.table;
    if !to.shared.creates_table {
        return Err(Failure::Call(CallError::Unusable(format!(
            "table {name} does not exist; create it with the column families h, l, s and x, or set hbase.createTable to true"
        ))));
    }
    let servers = client.status().await?.servers.len();
    client.create_table(name, &FAMILIES, split_keys(servers)).await?;
    Ok(to.table.locate().await?)
}

async fn query_master(table: &Table) -> std::result::Result<LastCheck, Error> {
    let version = table.client.status().await?.version;
    let families = if table.regions().is_empty() { None } else { table.client.families(&table.name).await? };
    let rejection = check_version(&version).or_else(|| check_families(&table.name, &families?));
    Ok(LastCheck { version, rejection })
}

fn check_version(version: &str) -> Option<String> {
    let numbers: Vec<u32> =
        version.split('.').take(2).map(|part| part.parse().ok()).collect::<Option<_>>()?;
    (numbers[..] < VERSION_MIN[..])
        .then(|| format!("HBase {version} is not supported; upgrade to 2.5 or later"))
}

fn check_families(table: &TableName, families: &[Family]) -> Option<String> {
    FAMILIES.into_iter().find_map(|name| {
        let Some(family) = families.iter().find(|family| family.name == name) else {
            return Some(format!("table {table} has no column family {name}; add it, or correct hbase.table"));
        };
        family.attributes.iter().any(|setting| setting.name == "TTL" && setting.value != NO_TTL).then(|| {
            format!("column family {name} of table {table} has a TTL, which deletes data that is in use; set TTL to FOREVER")
        })
    })
}

/// Splits the range of the first key byte into at least one region for each server.
fn split_keys(servers: usize) -> Vec<Bytes> {
    let regions = servers.next_power_of_two().min(REGIONS_MAX);
    (1..regions).map(|region| vec![(region * 256 / regions) as u8].into()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_versions_are_rejected() {
        let versions = ["1.7.2", "2.4.18", "2.5.0", "2.10.1-hadoop3", "3.0.0", "Unknown"];
        assert_eq!(
            versions.map(|version| check_version(version).is_some()),
            [true, true, false, false, false, false]
        );
    }

    #[test]
    fn the_number_of_regions_follows_the_number_of_servers() {
        assert_eq!([0, 1, 2, 500].map(|servers| split_keys(servers).len()), [0, 0, 1, 15]);
        assert_eq!(split_keys(3).concat(), [0x40, 0x80, 0xc0]);
    }
}
