//! The protobuf messages of HBase 2, with only the fields that this client uses. Enumerations are plain numbers.
//!
//! A field that is marked `required` is also sent when it has the default value.

use bytes::Bytes;
use prost::Message;

/// Any message whose only relevant field is a text with the tag 1.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Text {
    #[prost(string, required, tag = "1")]
    pub(crate) text: String,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct ConnectionHeader {
    #[prost(message, required, tag = "1")]
    pub(crate) user: Text,
    #[prost(string, tag = "2")]
    pub(crate) service: String,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct RequestHeader {
    #[prost(uint32, required, tag = "1")]
    pub(crate) call_id: u32,
    #[prost(string, tag = "3")]
    pub(crate) method: String,
    #[prost(bool, tag = "4")]
    pub(crate) has_request: bool,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct ResponseHeader {
    #[prost(uint32, tag = "1")]
    pub(crate) call_id: u32,
    #[prost(message, optional, tag = "2")]
    pub(crate) exception: Option<Named>,
}

/// A name with a value: an attribute, or a Java class with its serialized form or its stack trace.
#[derive(Clone, PartialEq, Message)]
pub struct Named {
    #[prost(string, required, tag = "1")]
    pub name: String,
    #[prost(bytes = "bytes", required, tag = "2")]
    pub value: Bytes,
}

/// One version of one column of a row.
#[derive(Clone, PartialEq, Message)]
pub struct Cell {
    #[prost(bytes = "bytes", tag = "1")]
    pub row: Bytes,
    #[prost(bytes = "bytes", tag = "3")]
    pub qualifier: Bytes,
    #[prost(uint64, tag = "4")]
    pub timestamp: u64,
    #[prost(bytes = "bytes", tag = "6")]
    pub value: Bytes,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Cells {
    #[prost(message, repeated, tag = "1")]
    pub(crate) cells: Vec<Cell>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Columns {
    #[prost(string, required, tag = "1")]
    pub(crate) family: String,
    #[prost(bytes = "bytes", repeated, tag = "2")]
    pub(crate) qualifiers: Vec<Bytes>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct ColumnRangeFilter {
    #[prost(bytes = "bytes", required, tag = "1")]
    pub(crate) min: Bytes,
    #[prost(bytes = "bytes", optional, tag = "3")]
    pub(crate) max: Option<Bytes>,
    #[prost(bool, tag = "4")]
    pub(crate) includes_max: bool,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct KeyOnlyFilter {
    #[prost(bool, required, tag = "1")]
    pub(crate) length_as_value: bool,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct FilterList {
    #[prost(uint32, required, tag = "1")]
    pub(crate) operator: u32,
    #[prost(message, repeated, tag = "2")]
    pub(crate) filters: Vec<Named>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Comparable {
    #[prost(bytes = "bytes", required, tag = "1")]
    pub(crate) value: Bytes,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct BinaryComparator {
    #[prost(message, required, tag = "1")]
    pub(crate) comparable: Comparable,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Condition {
    #[prost(bytes = "bytes", required, tag = "1")]
    pub(crate) row: Bytes,
    #[prost(string, tag = "2")]
    pub(crate) family: String,
    #[prost(bytes = "bytes", required, tag = "3")]
    pub(crate) qualifier: Bytes,
    #[prost(uint32, tag = "4")]
    pub(crate) comparison: u32,
    #[prost(message, required, tag = "5")]
    pub(crate) comparator: Named,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Get {
    #[prost(bytes = "bytes", required, tag = "1")]
    pub(crate) row: Bytes,
    #[prost(message, required, tag = "2")]
    pub(crate) columns: Columns,
    #[prost(message, optional, tag = "4")]
    pub(crate) filter: Option<Named>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct CellChange {
    #[prost(bytes = "bytes", optional, tag = "1")]
    pub(crate) qualifier: Option<Bytes>,
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub(crate) value: Option<Bytes>,
    #[prost(uint64, required, tag = "3")]
    pub(crate) timestamp: u64,
    #[prost(uint32, optional, tag = "4")]
    pub(crate) delete_type: Option<u32>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct FamilyChanges {
    #[prost(string, required, tag = "1")]
    pub(crate) family: String,
    #[prost(message, repeated, tag = "2")]
    pub(crate) cells: Vec<CellChange>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Mutation {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) row: Bytes,
    #[prost(uint32, tag = "2")]
    pub(crate) kind: u32,
    #[prost(message, repeated, tag = "3")]
    pub(crate) families: Vec<FamilyChanges>,
    #[prost(uint32, tag = "6")]
    pub(crate) durability: u32,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Action {
    #[prost(uint32, required, tag = "1")]
    pub(crate) index: u32,
    #[prost(message, optional, tag = "2")]
    pub(crate) mutation: Option<Mutation>,
    #[prost(message, optional, tag = "3")]
    pub(crate) get: Option<Get>,
}

/// Identifies a region in a request.
#[derive(Clone, PartialEq, Message)]
pub struct RegionSpecifier {
    #[prost(uint32, required, tag = "1")]
    pub kind: u32,
    #[prost(bytes = "bytes", required, tag = "2")]
    pub name: Bytes,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct RegionAction {
    #[prost(message, required, tag = "1")]
    pub(crate) region: RegionSpecifier,
    #[prost(bool, tag = "2")]
    pub(crate) is_atomic: bool,
    #[prost(message, repeated, tag = "3")]
    pub(crate) actions: Vec<Action>,
    #[prost(message, optional, tag = "4")]
    pub(crate) condition: Option<Condition>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct MultiRequest {
    #[prost(message, repeated, tag = "1")]
    pub(crate) actions: Vec<RegionAction>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct ActionResult {
    #[prost(uint32, tag = "1")]
    pub(crate) index: u32,
    #[prost(message, optional, tag = "2")]
    pub(crate) result: Option<Cells>,
    #[prost(message, optional, tag = "3")]
    pub(crate) exception: Option<Named>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct RegionActionResult {
    #[prost(message, repeated, tag = "1")]
    pub(crate) results: Vec<ActionResult>,
    #[prost(message, optional, tag = "2")]
    pub(crate) exception: Option<Named>,
    #[prost(bool, optional, tag = "3")]
    pub(crate) is_processed: Option<bool>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct MultiResponse {
    #[prost(message, repeated, tag = "1")]
    pub(crate) results: Vec<RegionActionResult>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Scan {
    #[prost(message, required, tag = "1")]
    pub(crate) columns: Columns,
    #[prost(bytes = "bytes", tag = "3")]
    pub(crate) start_row: Bytes,
    #[prost(bytes = "bytes", tag = "4")]
    pub(crate) stop_row: Bytes,
    #[prost(message, optional, tag = "5")]
    pub(crate) filter: Option<Named>,
    #[prost(uint32, tag = "9")]
    pub(crate) cells_per_result: u32,
    #[prost(uint64, tag = "10")]
    pub(crate) response_bytes: u64,
    #[prost(bool, tag = "22")]
    pub(crate) includes_stop_row: bool,
    #[prost(uint32, tag = "23")]
    pub(crate) read_type: u32,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct ScanRequest {
    #[prost(message, optional, tag = "1")]
    pub(crate) region: Option<RegionSpecifier>,
    #[prost(message, optional, tag = "2")]
    pub(crate) scan: Option<Scan>,
    #[prost(uint64, optional, tag = "3")]
    pub(crate) scanner_id: Option<u64>,
    #[prost(uint32, tag = "4")]
    pub(crate) results: u32,
    #[prost(bool, tag = "5")]
    pub(crate) closes: bool,
    #[prost(uint64, optional, tag = "6")]
    pub(crate) sequence: Option<u64>,
    #[prost(bool, tag = "7")]
    pub(crate) handles_partials: bool,
    #[prost(bool, tag = "8")]
    pub(crate) handles_heartbeats: bool,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct ScanResponse {
    #[prost(uint64, optional, tag = "2")]
    pub(crate) scanner_id: Option<u64>,
    #[prost(bool, optional, tag = "3")]
    pub(crate) has_more: Option<bool>,
    #[prost(message, repeated, tag = "5")]
    pub(crate) results: Vec<Cells>,
    #[prost(bool, tag = "8")]
    pub(crate) has_more_in_region: bool,
}

/// A table and its namespace.
#[derive(Clone, PartialEq, Message)]
pub struct TableName {
    #[prost(string, required, tag = "1")]
    pub namespace: String,
    #[prost(string, required, tag = "2")]
    pub qualifier: String,
}

/// The key range of a region. An empty `end` has no limit.
#[derive(Clone, PartialEq, Message)]
pub struct RegionInfo {
    #[prost(uint64, required, tag = "1")]
    pub id: u64,
    #[prost(message, required, tag = "2")]
    pub table: TableName,
    #[prost(bytes = "bytes", tag = "3")]
    pub start: Bytes,
    #[prost(bytes = "bytes", tag = "4")]
    pub end: Bytes,
    #[prost(bool, tag = "5")]
    pub is_offline: bool,
    #[prost(bool, tag = "6")]
    pub is_split: bool,
    #[prost(uint32, tag = "7")]
    pub replica: u32,
}

/// A master or a region server.
#[derive(Clone, PartialEq, Message)]
pub struct ServerName {
    #[prost(string, required, tag = "1")]
    pub host: String,
    #[prost(uint32, tag = "2")]
    pub port: u32,
    #[prost(uint64, tag = "3")]
    pub start_code: u64,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct RegionLocation {
    #[prost(message, required, tag = "1")]
    pub(crate) region: RegionInfo,
    #[prost(message, optional, tag = "2")]
    pub(crate) server: Option<ServerName>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct MetaLocations {
    #[prost(message, repeated, tag = "1")]
    pub(crate) locations: Vec<RegionLocation>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct ActiveMaster {
    #[prost(message, optional, tag = "1")]
    pub(crate) server: Option<ServerName>,
}

/// A column family and its settings.
#[derive(Clone, PartialEq, Message)]
pub struct Family {
    #[prost(string, required, tag = "1")]
    pub name: String,
    #[prost(message, repeated, tag = "2")]
    pub attributes: Vec<Named>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct TableSchema {
    #[prost(message, required, tag = "1")]
    pub(crate) table: TableName,
    #[prost(message, repeated, tag = "3")]
    pub(crate) families: Vec<Family>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct CreateTableRequest {
    #[prost(message, required, tag = "1")]
    pub(crate) schema: TableSchema,
    #[prost(bytes = "bytes", repeated, tag = "2")]
    pub(crate) split_keys: Vec<Bytes>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct TableNames {
    #[prost(message, repeated, tag = "1")]
    pub(crate) tables: Vec<TableName>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct TableSchemas {
    #[prost(message, repeated, tag = "1")]
    pub(crate) schemas: Vec<TableSchema>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Procedure {
    #[prost(uint64, required, tag = "1")]
    pub(crate) id: u64,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct ProcedureFailure {
    #[prost(message, required, tag = "2")]
    pub(crate) exception: Named,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct ProcedureResult {
    #[prost(uint32, tag = "1")]
    pub(crate) state: u32,
    #[prost(message, optional, tag = "5")]
    pub(crate) failure: Option<ProcedureFailure>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct ClusterStatusRequest {
    #[prost(uint32, repeated, tag = "1")]
    pub(crate) options: Vec<u32>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct ClusterStatus {
    #[prost(message, required, tag = "1")]
    pub(crate) version: Text,
    #[prost(message, repeated, tag = "11")]
    pub(crate) servers: Vec<ServerName>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct ClusterStatusResponse {
    #[prost(message, required, tag = "1")]
    pub(crate) status: ClusterStatus,
}
