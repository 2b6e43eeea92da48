//! Posts buffered messages to an HTTP service, with one request in flight.

mod request;

use super::Session;
use super::routes::source;
use crate::dead_letter::Reason;
use crate::endpoint::Endpoint;
use crate::kept::{DEAD, Origin};
use futures::FutureExt;
use request::Item;
use std::collections::VecDeque;
use std::time::Duration;
use tidemill_auth::access::web::{Response, ResponseBody};
use tidemill_contract::admin::bridges::BridgeState;
use tidemill_contract::bridges::{BridgeHttp, HttpBatch};
use tidemill_mapping::Mapping;
use tidemill_runtime::backoff::Backoff;
use tidemill_streams::owner::buffer::Buffered;

const RETRY_AFTER_MAX: Duration = Duration::from_secs(300);

struct Sender<'a> {
    session: &'a Session<'a>,
    settings: &'a BridgeHttp,
    endpoint: Endpoint,
    limits: HttpBatch,
    /// The number of items of the next request. A failure halves it, and a success doubles it.
    length: usize,
    unconfirmed: VecDeque<Entry>,
}

struct Entry {
    buffered: Buffered,
    unsent: VecDeque<Item>,
    /// It becomes a dead letter when its other items are sent.
    rejection: Option<(Reason, String)>,
    /// The items are results of a previous route, and none of them is finished.
    is_previous: bool,
}

/// The cause of a retry, and the delay that the service has asked for.
struct Failure(String, Option<Duration>);

pub(super) async fn run(session: &Session<'_>, settings: &BridgeHttp) {
    let limits = settings.batch.unwrap_or(HttpBatch { messages: 1, ..HttpBatch::default() });
    let endpoint = Endpoint::new(settings.endpoint());
    let mut sender = Sender {
        session,
        settings,
        endpoint,
        limits,
        length: limits.messages.into(),
        unconfirmed: VecDeque::new(),
    };
    let mut backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(10));
    session.status.set_state(BridgeState::Running);
    while session.stopping().now_or_never().is_none() {
        let outcome = if sender.unconfirmed.is_empty() {
            tokio::select! {
                () = session.stopping() => return,
                () = sender.take() => Ok(()),
            }
        } else {
            sender.post().await
        };
        let Err(Failure(cause, delay)) = sender.confirm().await.and(outcome) else {
            session.status.set_state(BridgeState::Running);
            backoff.reset();
            continue;
        };
        session.status.fail(format!("{}: {cause}", sender.endpoint.settings.origin()));
        let delay = tokio::time::sleep(delay.unwrap_or_default().min(RETRY_AFTER_MAX));
        tokio::select! {
            () = session.stopping() => return,
            _ = futures::future::join(backoff.wait(), delay) => {}
        }
    }
}

impl Sender<'_> {
    /// Cancel-safe.
    async fn take(&mut self) {
        let (session, HttpBatch { messages, bytes }) = (self.session, self.limits);
        tokio::task::yield_now().await;
        for buffered in session.take(messages.into(), bytes as usize).await {
            let item = |result| Item::new(result, &buffered, self.settings.batch.is_some());
            let (unsent, rejection) = match session.routes.map(&buffered, Mapping::map_to_http) {
                Ok(results) => (results.into_iter().map(item).collect(), None),
                Err(cause) => (VecDeque::new(), Some((Reason::Unmappable, cause.to_string()))),
            };
            session.context.monitor.filtered.inc_by((unsent.is_empty() && rejection.is_none()).into());
            let is_previous = session.routes.is_previous(&buffered.message);
            self.unconfirmed.push_back(Entry { buffered, unsent, rejection, is_previous });
        }
    }

    async fn post(&mut self) -> Result<(), Failure> {
        let Session { host, context, routes, plan, .. } = self.session;
        let Some(first) = self.unconfirmed.front().and_then(|entry| entry.unsent.front()) else {
            return Ok(());
        };
        let mut bytes = first.body.len() + 2;
        let others =
            self.unconfirmed.iter().flat_map(|entry| &entry.unsent).take(self.length).skip(1).take_while(
                |item| {
                    bytes += item.body.len() + 1;
                    bytes <= self.limits.bytes as usize && item.has_head_of(first)
                },
            );
        let items: Vec<_> = [first].into_iter().chain(others).collect();
        let (count, request) = (items.len(), request::build(&items, self.settings.batch.is_some()));
        host.wait_until_valid().await;
        let response = async { self.endpoint.send(request?, ResponseBody::Optional).await }.await;
        // If one message causes the failure, it becomes the oldest one, which an administrator can set aside.
        if count > 1 && !matches!(response, Ok(Response { status: 200..300 | 429 | 503, .. })) {
            self.length = count / 2;
        }
        let Response { status, retry_after, .. } = response.map_err(|cause| Failure(cause, None))?;
        // The message can have selected the URL.
        let is_unknown = matches!(status, 404 | 410) && self.settings.url.contains("${");
        let is_conflict = matches!(status, 409 | 412);
        // A faulty service can return these statuses for every message, so their dead letters must be kept.
        let is_denied = (is_unknown || is_conflict) && context.kept_room(host, DEAD) > 0;
        let is_invalid = matches!(status, 400 | 413 | 414 | 415 | 422 | 431)
            || is_conflict && plan.definition.kept_bytes == Some(0);
        let oldest = &self.unconfirmed[0].buffered;
        let missing =
            routes.trial(oldest).map(|trial| &trial.accepted).filter(|success| success.is_missing(host));
        let is_awaited = missing.is_some_and(|success| success.is_awaited(host));
        if (200..300).contains(&status) {
            if let Some(success) = missing
                && !routes.is_previous(&oldest.message)
            {
                success.record(host);
            }
            context.monitor.sent.inc_by(count as u64);
            self.length = (2 * self.length).min(self.limits.messages.into());
        } else if !is_denied && !is_invalid {
            let mut cause = format!("HTTP status {status}");
            if is_unknown || is_conflict {
                cause += ", and the dead letter cannot be kept; check keptBytes";
            }
            return Err(Failure(cause, retry_after));
        } else if count > 1 || self.apply_current_route() {
            return Ok(());
        } else if is_awaited && context.trial_room(host) == 0 {
            return Err(Failure(
                format!(
                    "HTTP status {status} for every message of a route; correct the route, or discard dead letters"
                ),
                retry_after,
            ));
        } else {
            let reason = if is_denied || is_awaited { Reason::Denied } else { Reason::Rejected };
            self.unconfirmed[0].rejection =
                Some((reason, format!("the HTTP service returned status {status}")));
        }
        let finished = self.unconfirmed.iter_mut().flat_map(|entry| {
            entry.is_previous = false;
            std::iter::from_fn(|| entry.unsent.pop_front())
        });
        finished.take(count).for_each(drop);
        Ok(())
    }

    /// Replaces the rejected results of a previous route, because the current route can have a correction.
    fn apply_current_route(&mut self) -> bool {
        let Entry { buffered, unsent, is_previous, .. } = &mut self.unconfirmed[0];
        if std::mem::take(is_previous)
            && let Some((_, Ok(results))) = self.session.plan.mapping.map_to_http(&source(buffered))
            && !results.is_empty()
        {
            *unsent = results
                .into_iter()
                .map(|result| Item::new(result, buffered, self.settings.batch.is_some()))
                .collect();
            return true;
        }
        false
    }

    /// Confirms the messages before the first one that has unsent items.
    async fn confirm(&mut self) -> Result<(), Failure> {
        while let Some(Entry { buffered, rejection, .. }) =
            self.unconfirmed.front().filter(|entry| entry.unsent.is_empty())
        {
            if let Some((reason, detail)) = rejection.clone() {
                let stored = self.session.context.dead_letter(
                    &buffered.message,
                    Origin::Local(buffered.metadata.clone()),
                    reason,
                    detail,
                );
                stored.await.map_err(|_| Failure("cannot store a dead letter".to_owned(), None))?;
            }
            self.session.confirm(1);
            self.unconfirmed.pop_front();
        }
        Ok(())
    }
}
