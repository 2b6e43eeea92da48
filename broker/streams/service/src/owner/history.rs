//! Serves a backward read of one partition.

use super::answer::Fetched;
use super::served::ServedPartition;
use std::time::Duration;
use tidemill_core::stream::call::{History, Page, Query, Refusal};
use tidemill_core::stream::timestamp::Timestamp;
use tidemill_core::stream::token::{Position, Start};
use tokio::time::Instant;

/// After this time, no further run is fetched. The client continues with another request.
const FETCH_TIME: Duration = Duration::from_secs(2);

impl ServedPartition {
    /// The position at which a forward read from `start` would begin.
    pub(super) async fn locate(&self, start: Start) -> Result<Position, Refusal> {
        let query = Query { start, most: 0, bytes: 0, filter: None, taker: None, is_fresh: false };
        Ok(self.take(&query).await?.0.position)
    }

    pub(super) async fn history(&self, query: &Query) -> Result<History, Refusal> {
        let end = self.locate(query.start).await?;
        let position = Position { ms: 0, ..end };
        let page = Page { position, delivered_ms: self.owner.now().unix_ms, ..Page::default() };
        let mut history = History { page, end, scanned_to: Timestamp(u128::MAX) };
        let (mut fetched, deadline) = (Fetched::default(), Instant::now() + FETCH_TIME);
        loop {
            match self
                .with(|partition| partition.read_back(query, &mut history, &|place| fetched.get(self, place)))
            {
                Ok(true) => {}
                Err(place) if Instant::now() < deadline => {
                    fetched = Fetched::default();
                    if let Err(refusal) = fetched.add(self, place).await {
                        // The next request reports the error.
                        return if history.page.offers.is_empty() { Err(refusal) } else { Ok(history) };
                    }
                }
                Ok(false) | Err(_) => return Ok(history),
            }
            tokio::task::yield_now().await;
        }
    }
}
