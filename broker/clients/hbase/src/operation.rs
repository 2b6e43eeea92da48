//! Builds the reads and writes of single rows.

use crate::messages::{
    BinaryComparator, CellChange, ColumnRangeFilter, Columns, Comparable, Condition, FamilyChanges,
    FilterList, Get, KeyOnlyFilter, Mutation, Named,
};
use bytes::Bytes;
use prost::Message;

const PUT: u32 = 2;
const DELETE: u32 = 3;
const DELETE_VERSIONS: u32 = 1;
const DELETE_FAMILY: u32 = 2;
const EQUAL: u32 = 2;
const MUST_PASS_ALL: u32 = 1;

/// How the write-ahead log is written before the response. It overrides the setting of the table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Durability {
    SyncWal = 3,
    FsyncWal = 4,
}

/// One step of [`crate::Table::execute`].
#[derive(Debug, Clone)]
pub enum Operation {
    Get(Select),
    Write(Write),
}

/// Selects the latest versions of columns in one family of one row.
#[derive(Debug, Clone)]
pub struct Select(pub(crate) Get);

impl Select {
    /// The named columns, or the whole family if there are none.
    #[must_use]
    pub fn columns(row: Bytes, family: &str, qualifiers: Vec<Bytes>) -> Self {
        Self(Get { row, columns: Columns { family: family.to_owned(), qualifiers }, filter: None })
    }

    /// The columns above `after`, up to and including `last`.
    #[must_use]
    pub fn range(row: Bytes, family: &str, after: Bytes, last: Option<Bytes>) -> Self {
        let filter = filter_class(
            "ColumnRangeFilter",
            &ColumnRangeFilter { min: after, max: last, includes_max: true },
        );
        Self(Get { filter: Some(filter), ..Self::columns(row, family, Vec::new()).0 })
    }

    /// Returns the cells with empty values.
    #[must_use]
    pub fn without_values(mut self) -> Self {
        let key_only = filter_class("KeyOnlyFilter", &KeyOnlyFilter::default());
        let filters = self.0.filter.into_iter().chain([key_only]).collect();
        self.0.filter = Some(filter_class("FilterList", &FilterList { operator: MUST_PASS_ALL, filters }));
        self
    }
}

/// An atomic change of one row. It is skipped if it has no put and no delete.
///
/// A delete hides all cells up to its timestamp, including cells that are written later.
#[derive(Debug, Clone)]
pub struct Write {
    pub(crate) row: Bytes,
    pub(crate) condition: Option<Condition>,
    puts: Vec<FamilyChanges>,
    deletes: Vec<FamilyChanges>,
}

impl Write {
    #[must_use]
    pub fn new(row: Bytes) -> Self {
        Self { row, condition: None, puts: Vec::new(), deletes: Vec::new() }
    }

    /// Applies the change only if a column has this value. An empty value also matches a missing column.
    #[must_use]
    pub fn only_if(mut self, family: &str, qualifier: Bytes, value: Bytes) -> Self {
        let comparator =
            filter_class("BinaryComparator", &BinaryComparator { comparable: Comparable { value } });
        let (row, family) = (self.row.clone(), family.to_owned());
        self.condition = Some(Condition { row, family, qualifier, comparison: EQUAL, comparator });
        self
    }

    #[must_use]
    pub fn put(mut self, family: &str, qualifier: Bytes, timestamp: u64, value: Bytes) -> Self {
        let cell =
            CellChange { qualifier: Some(qualifier), value: Some(value), timestamp, delete_type: None };
        push(&mut self.puts, family, cell);
        self
    }

    /// Deletes the versions of a column up to and including `timestamp`.
    #[must_use]
    pub fn delete(mut self, family: &str, qualifier: Bytes, timestamp: u64) -> Self {
        let (qualifier, delete_type) = (Some(qualifier), Some(DELETE_VERSIONS));
        push(&mut self.deletes, family, CellChange { qualifier, value: None, timestamp, delete_type });
        self
    }

    /// Deletes the cells of a family up to and including `timestamp`.
    #[must_use]
    pub fn delete_family(mut self, family: &str, timestamp: u64) -> Self {
        let cell = CellChange { qualifier: None, value: None, timestamp, delete_type: Some(DELETE_FAMILY) };
        push(&mut self.deletes, family, cell);
        self
    }

    pub(crate) fn into_mutations(self, durability: Durability) -> impl Iterator<Item = Mutation> {
        [(DELETE, self.deletes), (PUT, self.puts)]
            .into_iter()
            // A delete without families would delete the whole row.
            .filter(|(_, families)| !families.is_empty())
            .map(move |(kind, families)| Mutation {
                row: self.row.clone(),
                kind,
                families,
                durability: durability as u32,
            })
    }
}

fn push(families: &mut Vec<FamilyChanges>, family: &str, cell: CellChange) {
    match families.iter_mut().find(|changes| changes.family == family) {
        Some(changes) => changes.cells.push(cell),
        None => families.push(FamilyChanges { family: family.to_owned(), cells: vec![cell] }),
    }
}

fn filter_class(class: &str, settings: &impl Message) -> Named {
    Named { name: format!("org.apache.hadoop.hbase.filter.{class}"), value: settings.encode_to_vec().into() }
}
