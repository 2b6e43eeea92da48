//! Reads a limited number of cells from one region.

use crate::client::CLIENT_SERVICE;
use crate::messages::{Get, Scan, ScanRequest, ScanResponse};
use crate::{Cell, Client, Error, Region, Select, Table};

const POSITIONAL_READ: u32 = 2;
const RESPONSE_CELLS_MAX: usize = 16_384;
const RESPONSE_ROWS_MAX: u32 = 1_024;
const RESPONSE_BYTES_MAX: usize = 4 << 20;
/// The server also counts its own memory overhead towards the size of a response.
const OVERHEAD_BYTES: usize = 128 << 10;

/// A scan stops after the response with which it reaches either limit, so its result can be larger.
#[derive(Debug, Clone, Copy)]
pub struct Limit {
    pub cells: usize,
    /// The total size of the qualifiers and values.
    pub bytes: usize,
}

impl Limit {
    pub const NONE: Self = Self { cells: usize::MAX, bytes: usize::MAX };
}

/// The result of a scan.
#[derive(Debug, Default)]
pub struct Scanned {
    pub cells: Vec<Cell>,
    /// The scan reached its limit, so further cells may exist.
    pub is_partial: bool,
}

impl Table {
    /// Reads the first selected cells from a consistent view of one row.
    ///
    /// # Errors
    ///
    /// When the region is unavailable.
    pub async fn scan(&self, select: Select, limit: Limit) -> Result<Scanned, Error> {
        let Get { row, columns, filter } = select.0;
        let region = self.region_of(&row)?;
        let scan = Scan {
            columns,
            filter,
            start_row: row.clone(),
            stop_row: row,
            includes_stop_row: true,
            ..Scan::default()
        };
        self.client.scan(region, scan, limit).await
    }
}

impl Client {
    pub(crate) async fn scan(&self, region: &Region, mut scan: Scan, limit: Limit) -> Result<Scanned, Error> {
        scan.read_type = POSITIONAL_READ;
        scan.cells_per_result = limit.cells.min(RESPONSE_CELLS_MAX) as u32;
        scan.response_bytes = (limit.bytes.min(RESPONSE_BYTES_MAX) + OVERHEAD_BYTES) as u64;
        let mut request = ScanRequest {
            results: if scan.start_row == scan.stop_row { 1 } else { RESPONSE_ROWS_MAX },
            region: Some(region.specifier()),
            scan: Some(scan),
            sequence: Some(0),
            handles_partials: true,
            handles_heartbeats: true,
            ..ScanRequest::default()
        };
        let (mut cells, mut bytes) = (Vec::new(), 0);
        while cells.len() < limit.cells && bytes < limit.bytes {
            let response: ScanResponse = self.call(&region.server, CLIENT_SERVICE, "Scan", &request).await?;
            for cell in response.results.into_iter().flat_map(|result| result.cells) {
                bytes += cell.qualifier.len() + cell.value.len();
                cells.push(cell);
            }
            // An empty response can be a heartbeat. Only these flags show that the server has closed the scanner.
            if !response.has_more_in_region || response.has_more == Some(false) {
                return Ok(Scanned { cells, is_partial: false });
            }
            let (scanner_id, sequence) = (response.scanner_id, request.sequence.map(|number| number + 1));
            request = ScanRequest { region: None, scan: None, scanner_id, sequence, ..request };
        }
        if request.scanner_id.is_some() {
            let close =
                ScanRequest { scanner_id: request.scanner_id, closes: true, ..ScanRequest::default() };
            self.call::<()>(&region.server, CLIENT_SERVICE, "Scan", &close).await?;
        }
        Ok(Scanned { cells, is_partial: true })
    }
}
