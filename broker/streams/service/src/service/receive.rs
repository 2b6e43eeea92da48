//! One receive: rounds over the partitions, with waits between them that take nothing.

use super::start::parse_last;
use super::stream::{Asking, WAITING_MAX};
use crate::owner::monitor::Count;
use futures::future::join_all;
use std::hash::{BuildHasher, RandomState};
use std::time::Duration;
use tidemill_core::partition::Partition;
use tidemill_core::stream::call::{Offer, Page, Query, Refusal, Reply, Request, Taker, keep_oldest};
use tidemill_core::stream::receipt::Receipt;
use tidemill_core::stream::token::{Start, Token};
use tidemill_server::stream_service::{
    ANSWER_BYTES_MAX, Delivered, RECEIVE_MAX, Receive, Received, SUBSCRIPTION_WAIT, StreamError,
};
use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::sync::CancellationToken;

const CONSUMER_BYTES_MAX: usize = 1_024;
/// An answer that has messages takes from no further partition after this time, and waits no longer for positions.
const PATIENCE: Duration = Duration::from_secs(1);

/// What a partition said in one round; `None` if it was not waited for.
type Said = Option<Result<Page, Refusal>>;

pub(super) async fn receive(
    asking: &Asking<'_>,
    request: &Receive,
    stop: &CancellationToken,
) -> Result<Received, StreamError> {
    let partitions = asking.stream.made.definition.partitions;
    let mut token = parse_last(request.last.as_deref().unwrap_or_default().trim(), partitions)
        .map_err(|error| asking.invalid(error))?;
    let mut query = build_query(asking, request)?;
    let deadline = Instant::now() + request.wait.min(SUBSCRIPTION_WAIT);
    let waiter = asking.stream.waiters.register(&query);
    loop {
        let said = if query.taker.is_some() {
            take(asking, &query, &token).await
        } else {
            read(asking, &query, &token).await
        };
        let pages = pages_of(asking, &query, &token, said)?;
        let due = pages
            .iter()
            .filter_map(|(_, page)| page.due_in_ms)
            .min()
            .map(|ms| Instant::now() + Duration::from_millis(ms));
        let versions: Vec<_> = pages.iter().map(|(partition, page)| (*partition, page.version)).collect();
        let received = merge(pages, &mut token);
        let has_news =
            !received.messages.is_empty() || received.missed_until_ms.is_some() || received.is_repositioned;
        if has_news || query.most == 0 || stop.is_cancelled() || Instant::now() >= deadline {
            let count = |count| asking.parts.monitor.counter(asking.stream.capture.name(), count);
            count(Count::Delivered).inc_by(received.messages.len() as u64);
            count(Count::Missed).inc_by(received.missed_until_ms.is_some().into());
            return Ok(received);
        }
        query.is_fresh = false;
        if received.has_more {
            tokio::task::yield_now().await;
            continue;
        }
        let _place = asking.stream.waiting.try_acquire().map_err(|_| StreamError::TooMany {
            stream: asking.name(),
            reason: format!("the limit of {WAITING_MAX} waiting receive requests per partition is reached"),
        })?;
        for (partition, version) in versions {
            waiter.watch(asking.owners, asking.address(partition), version);
        }
        let waiting = timeout_at(deadline.min(due.unwrap_or(deadline)), waiter.woken());
        if stop.run_until_cancelled(waiting).await.is_none() {
            return Ok(received);
        }
    }
}

fn build_query(asking: &Asking<'_>, request: &Receive) -> Result<Query, StreamError> {
    if request
        .consumer
        .as_ref()
        .is_some_and(|consumer| !(1..=CONSUMER_BYTES_MAX).contains(&consumer.name.len()))
    {
        return Err(asking.invalid(format!("a consumer name must be 1 to {CONSUMER_BYTES_MAX} bytes long")));
    }
    let taker = request.consumer.as_ref().map(|consumer| {
        let visibility = consumer
            .visibility_timeout
            .unwrap_or(asking.stream.made.definition.visibility_timeout.duration());
        // The name is kept for long, and must not keep its request alive.
        Taker {
            consumer: (*consumer.name).into(),
            visibility_ms: visibility.as_millis().try_into().unwrap_or(u64::MAX),
            is_alone: consumer.is_alone,
        }
    });
    Ok(Query {
        start: Start::Earliest,
        most: request.max.min(RECEIVE_MAX),
        bytes: request.bytes_max.clamp(1, ANSWER_BYTES_MAX),
        filter: request.filter.clone(),
        taker,
        is_fresh: request.wait.is_zero(),
    })
}

async fn ask(asking: &Asking<'_>, partition: Partition, query: Query) -> Said {
    let reply = asking.ask(partition, &Request::Read(query)).await;
    Some(
        reply.and_then(|reply| if let Reply::Page(page) = reply { Ok(page) } else { Err(Refusal::NotOwner) }),
    )
}

/// Asks all owners at once.
async fn read(asking: &Asking<'_>, query: &Query, token: &Token) -> Vec<Said> {
    let bytes = query.bytes.min(2 * ANSWER_BYTES_MAX / token.0.len());
    join_all(
        asking.partitions().zip(&token.0).map(|(partition, start)| {
            ask(asking, partition, Query { start: *start, bytes, ..query.clone() })
        }),
    )
    .await
}

/// Takes from one owner after the other, because what is taken counts as offered.
async fn take(asking: &Asking<'_>, query: &Query, token: &Token) -> Vec<Said> {
    if token.0.len() == 1 {
        return read(asking, query, token).await;
    }
    // First all are asked at once whether they have anything, so that one which is away holds up no other. That also begins a
    // new consumer everywhere.
    let looks = asking.partitions().zip(&token.0).map(|(partition, start)| async move {
        let look = ask(asking, partition, Query { start: *start, most: 0, ..query.clone() });
        if *start == Start::Latest { look.await } else { timeout(PATIENCE, look).await.ok().flatten() }
    });
    let mut said = join_all(looks).await;
    if said.iter().any(|said| matches!(said, Some(Err(Refusal::Foreign)))) {
        return said;
    }
    let (shuffle, began, mut rest) =
        (RandomState::new(), Instant::now(), Query { is_fresh: false, ..query.clone() });
    let mut turns: Vec<_> = asking.partitions().zip(&token.0).zip(&mut said).collect();
    turns.sort_by_key(|((partition, _), said)| (said.is_none(), shuffle.hash_one(partition)));
    for ((partition, start), said) in turns {
        let has_taken = rest.most < query.most;
        let seen = match said {
            Some(Ok(page))
                if page.has_more
                    && rest.most > 0
                    && rest.bytes > 0
                    && (!has_taken || began.elapsed() < PATIENCE) =>
            {
                page.clone()
            }
            None if !has_taken => Page::default(),
            Some(_) | None => continue,
        };
        *said = ask(asking, partition, Query { start: *start, ..rest.clone() }).await;
        if let Some(Ok(page)) = said {
            page.missed_until_ms = page.missed_until_ms.or(seen.missed_until_ms);
            page.is_repositioned |= seen.is_repositioned;
            page.is_start_ignored = seen.is_start_ignored;
            rest.most = rest.most.saturating_sub(page.offers.len());
            rest.bytes = rest
                .bytes
                .saturating_sub(page.offers.iter().map(|offer| offer.entry.message.queue_bytes()).sum());
        }
    }
    said
}

/// A refusal is the answer, unless messages are taken already.
fn pages_of(
    asking: &Asking<'_>,
    query: &Query,
    token: &Token,
    said: Vec<Said>,
) -> Result<Vec<(Partition, Page)>, StreamError> {
    let has_taken =
        query.taker.is_some() && said.iter().flatten().flatten().any(|page| !page.offers.is_empty());
    let (mut partitions, mut pages) = (Vec::new(), Vec::new());
    for (partition, said) in asking.partitions().zip(said) {
        match said.unwrap_or(Err(Refusal::NotOwner)) {
            Ok(page) => {
                partitions.push(partition);
                pages.push(page);
            }
            Err(_) if has_taken => {}
            Err(Refusal::Damaged { reason, behind }) => {
                let mut token = token.clone();
                token.0[usize::from(partition.0)] = behind;
                return Err(StreamError::Damaged { stream: asking.name(), reason, last: token.to_text() });
            }
            Err(refusal) => return Err(asking.error(refusal)),
        }
    }
    if query.taker.is_none() && pages.len() > 1 {
        keep_oldest(&mut pages, query.most, query.bytes);
    }
    Ok(partitions.into_iter().zip(pages).collect())
}

pub(super) fn merge(pages: Vec<(Partition, Page)>, token: &mut Token) -> Received {
    let mut received = Received { has_more: pages.len() < token.0.len(), ..Received::default() };
    // A token that skips corrupt messages also applies to an existing consumer.
    let skips = token.0.iter().any(|start| matches!(start, Start::Behind { .. }));
    for (partition, page) in pages {
        token.0[usize::from(partition.0)] = Start::At(page.position);
        received.has_more |= page.has_more;
        received.is_repositioned |= page.is_repositioned;
        received.is_blocked |= page.is_blocked;
        received.is_last_ignored |= page.is_start_ignored && !skips;
        received.missed_until_ms = received.missed_until_ms.max(page.missed_until_ms);
        received.messages.extend(page.offers.into_iter().map(|Offer { entry, attempt }| Delivered {
            id: Receipt { partition, offset: entry.offset, attempt, identity: page.position.identity },
            timestamp: entry.timestamp,
            delivered_ms: page.delivered_ms,
            message: entry.message,
        }));
    }
    received.messages.sort_by_key(|delivered| delivered.timestamp);
    Received { last: token.to_text(), ..received }
}
