//! Sends reads and writes in one `Multi` call for each region server.

use crate::client::CLIENT_SERVICE;
use crate::messages::{Action, MultiRequest, MultiResponse, RegionAction, RegionActionResult};
use crate::{Cell, Error, Operation, Select, Table, Write};
use bytes::Bytes;
use futures::future::try_join_all;
use std::collections::BTreeMap;

/// The result of an [`Operation`].
#[derive(Debug, Clone, Default)]
pub struct Outcome {
    /// The cells of a read, in the order of their qualifiers.
    pub cells: Vec<Cell>,
    /// The condition of a write was false, so nothing was written.
    pub is_conflict: bool,
}

impl Outcome {
    /// The value of a column that was read.
    #[must_use]
    pub fn value(&self, qualifier: &[u8]) -> Option<&Bytes> {
        self.cells.iter().find(|cell| cell.qualifier == qualifier).map(|cell| &cell.value)
    }
}

impl Table {
    /// Returns an outcome for each operation. Conditional writes at the start of the list run before the other
    /// operations on their rows.
    ///
    /// # Errors
    ///
    /// When any operation fails. The other operations may have taken effect.
    pub async fn execute(&self, operations: Vec<Operation>) -> Result<Vec<Outcome>, Error> {
        let mut outcomes = vec![Outcome::default(); operations.len()];
        let requests = self.requests(operations)?;
        let mut calls = Vec::new();
        for (server, request) in &requests {
            calls.push(self.client.call::<MultiResponse>(server, CLIENT_SERVICE, "Multi", request));
        }
        for (response, (server, request)) in try_join_all(calls).await?.into_iter().zip(&requests) {
            if response.results.len() != request.actions.len() {
                return Err(Error::protocol(server, "wrong number of region results"));
            }
            for (action, result) in request.actions.iter().zip(response.results) {
                record(server, action, result, &mut outcomes)?;
            }
        }
        Ok(outcomes)
    }

    /// Reads one row. The size of the result has no limit; see [`Self::scan`].
    ///
    /// # Errors
    ///
    /// When the region is unavailable.
    pub async fn get(&self, select: Select) -> Result<Outcome, Error> {
        Ok(self.execute(vec![Operation::Get(select)]).await?.swap_remove(0))
    }

    /// Changes one row. Returns false if the condition was false.
    ///
    /// # Errors
    ///
    /// When the region is unavailable, or rejects the write.
    pub async fn write(&self, write: Write) -> Result<bool, Error> {
        Ok(!self.execute(vec![Operation::Write(write)]).await?[0].is_conflict)
    }

    fn requests(&self, operations: Vec<Operation>) -> Result<BTreeMap<&str, MultiRequest>, Error> {
        let mut requests = BTreeMap::<_, MultiRequest>::new();
        for (index, operation) in (0..).zip(operations) {
            let (region, condition, actions) = match operation {
                Operation::Get(Select(get)) => {
                    (self.region_of(&get.row)?, None, vec![Action { index, mutation: None, get: Some(get) }])
                }
                Operation::Write(mut write) => {
                    let action = |mutation| Action { index, mutation: Some(mutation), get: None };
                    (
                        self.region_of(&write.row)?,
                        write.condition.take(),
                        write.into_mutations(self.durability).map(action).collect(),
                    )
                }
            };
            if actions.is_empty() {
                continue;
            }
            let is_atomic = condition.is_some() || actions.len() > 1;
            let list = &mut requests.entry(&*region.server).or_default().actions;
            // The server syncs its write-ahead log once for each region action.
            match list
                .iter_mut()
                .find(|other| !is_atomic && !other.is_atomic && other.region.name == region.name)
            {
                Some(shared) => shared.actions.extend(actions),
                None => list.push(RegionAction { region: region.specifier(), is_atomic, actions, condition }),
            }
        }
        Ok(requests)
    }
}

/// A successful response can contain exceptions for regions and for single actions.
fn record(
    server: &str,
    sent: &RegionAction,
    response: RegionActionResult,
    outcomes: &mut [Outcome],
) -> Result<(), Error> {
    Error::check(response.exception)?;
    if !sent.is_atomic && response.results.len() != sent.actions.len() {
        return Err(Error::protocol(server, "wrong number of results"));
    }
    for result in response.results {
        Error::check(result.exception)?;
        // The results of an atomic action have their own numbering.
        if !sent.is_atomic {
            let outcome = outcomes
                .get_mut(result.index as usize)
                .ok_or_else(|| Error::protocol(server, "wrong index"))?;
            outcome.cells = result.result.unwrap_or_default().cells;
        }
    }
    if sent.condition.is_some() {
        let is_processed =
            response.is_processed.ok_or_else(|| Error::protocol(server, "the condition was ignored"))?;
        outcomes[sent.actions[0].index as usize].is_conflict = !is_processed;
    }
    Ok(())
}
