//! Reconstructs the connection, the session and the subscriptions of the client at the time of the publish.

use super::evidence::{Event, Evidence, Subject, Subscription};
use super::finding::{Finding, quoted};
use super::near_miss;
use tidemill_diagnostics::documents::events::{ClientEvent, EventKind};
use tidemill_diagnostics::documents::explain::{LinkName, Verdict};

/// Events of two brokers within this time have no known order, because of clock differences and network latency.
const ORDER_MARGIN_MS: u64 = 50;

pub(super) const NO_OWNER: &str = "No responding broker serves the partition of the client ID.";

/// One possible position of the publish among the events of the client.
struct Moment<'a> {
    evidence: &'a Evidence,
    subject: Subject<'a>,
    before: &'a [&'a Event],
    after: &'a [&'a Event],
    /// All subscription events since this time are known.
    complete_since_ms: u64,
}

/// Returns `None` if the client had a subscription that applied to the message.
pub(super) fn explain(evidence: &Evidence, subject: Subject<'_>) -> Option<Finding> {
    let time_ms = subject.time_ms();
    // Other brokers are irrelevant if the current connection is older than the message.
    let host = evidence.connection().filter(|(_, live)| live.since_ms < time_ms).map(|(host, _)| host);
    let (connections_since_ms, complete_since_ms) = match host {
        Some(host) => (host.connections_since_ms, host.events_since_ms),
        None => (
            evidence.complete_since(|one| one.connections_since_ms),
            evidence.complete_since(|one| one.events_since_ms),
        ),
    };
    let mut events = evidence.events();
    events.retain(|event| !event.is_lifecycle() || event.last_ms >= connections_since_ms);
    events.retain(|event| !event.changes_subscription() || event.last_ms >= complete_since_ms);
    let at = |index: usize| {
        let (before, after) = events.split_at(index);
        Moment { evidence, subject, before, after, complete_since_ms }
    };
    // A retained message is still available, so the current subscriptions decide.
    let is_retained = evidence.is_retained(subject);
    if is_retained && evidence.connection().is_some() && evidence.matching().next().is_none() {
        return Some(at(events.len()).without_subscription(evidence.subscriptions().unwrap_or_default()));
    }
    // If the client is offline again, the subscriptions of its last connection decide.
    if is_retained
        && evidence.connection().is_none()
        && let Some(close) = events.iter().rposition(|event| event.is_close() && event.first_ms > time_ms)
        && let Some(finding) = at(close).explain().filter(|finding| finding.link == LinkName::Subscription)
    {
        return Some(finding);
    }
    if host.is_some() && complete_since_ms > time_ms {
        return Some(at(events.len()).connected_without_events());
    }
    if connections_since_ms > time_ms || (host.is_none() && !evidence.missing.is_empty()) {
        return Some(at(0).unknown(LinkName::Connection, "whether the client was connected"));
    }
    let margin = |event: &Event| if event.details.broker == subject.broker { 0 } else { ORDER_MARGIN_MS };
    let first = events.iter().take_while(|event| event.first_ms + margin(event) < time_ms).count();
    let last = events
        .iter()
        .rposition(|event| event.first_ms <= time_ms + margin(event))
        .map_or(0, |index| index + 1);
    let finding = at(first).explain();
    let verdict = finding.as_ref().map(|finding| finding.verdict);
    if (first + 1..=last).any(|index| at(index).explain().map(|other| other.verdict) != verdict) {
        let summary = "The connection or the subscriptions of the client changed at the time of the publish.";
        let gap = "The order of the publish and the events of the client is ambiguous.";
        return Some(Finding::unknown(LinkName::Connection, summary, vec![gap.into()]));
    }
    if is_retained
        && finding.is_some()
        && verdict != Some(Verdict::NoLocal)
        && let Some(later) = at(first).later_subscription()
    {
        return skipped_retained(evidence, later);
    }
    finding
}

/// The current matching subscriptions. If there are none, the matching subscriptions that the events show at the publish.
pub(super) fn matching_now_or_at_publish(evidence: &Evidence) -> Vec<Subscription> {
    let current: Vec<_> = evidence.matching().cloned().collect();
    match evidence.subject() {
        Some(subject) if current.is_empty() && evidence.delivery_gaps(subject.time_ms()).is_empty() => {
            matching_at(evidence, subject)
        }
        Some(_) | None => current,
    }
}

fn matching_at(evidence: &Evidence, subject: Subject<'_>) -> Vec<Subscription> {
    let mut events = evidence.events();
    events.retain(|event| event.first_ms < subject.time_ms());
    replay(&events).into_iter().filter(|one| evidence.matches(&one.filter)).collect()
}

/// The verdict if the session ended after the publish, and complete records contain no delivery attempt.
pub(super) fn undelivered_at_session_end(evidence: &Evidence, subject: Subject<'_>) -> Option<Finding> {
    let (publish, time_ms) = (subject.publish, subject.time_ms());
    let is_undelivered = publish.is_durable
        && !publish.has_store_failed
        && !evidence.is_retained(subject)
        && evidence.delivery_gaps(time_ms).is_empty()
        && evidence.delivery().is_none_or(|(_, own)| own.id.publish_time_ms < time_ms)
        && matching_at(evidence, subject).iter().any(|one| !one.is_shared());
    let mut later = evidence.events().into_iter().filter(|event| event.first_ms > time_ms);
    let end = later.find(|event| event.starts_session() || event.is(EventKind::SessionExpired))?;
    let mut finding = session_end(end).filter(|_| is_undelivered)?;
    finding.summary += " The message had not been sent.";
    Some(finding)
}

fn skipped_retained(evidence: &Evidence, subscribed: &Event) -> Option<Finding> {
    evidence.matching().next()?;
    evidence.matching().all(|one| one.skips_retained).then(|| {
        let mut finding = subscribed_later(subscribed);
        finding.summary +=
            " The message is retained, but the subscription is shared or has Retain Handling 2.";
        finding.with_remedy("Use a subscription that is not shared, with Retain Handling 0.")
    })
}

impl<'a> Moment<'a> {
    fn explain(&self) -> Option<Finding> {
        let is_online = self.is_online();
        if !is_online && !self.has_session() {
            return Some(self.without_session());
        }
        let (subscriptions, is_complete) = self.subscriptions();
        let mut matching: Vec<_> =
            subscriptions.iter().filter(|one| self.evidence.matches(&one.filter)).collect();
        let (publish, has_match) = (self.subject.publish, !matching.is_empty());
        matching.retain(|one| !one.no_local || publish.publisher != self.evidence.client);
        if matching.is_empty() {
            return Some(if !is_complete && publish.has_receivers {
                self.unknown(LinkName::Subscription, "which subscriptions the client had")
            } else if has_match {
                Finding::new(
                    Verdict::NoLocal,
                    "The client published the message itself, and its subscription has the No Local option.",
                )
            } else {
                self.without_subscription(&subscriptions)
            });
        }
        if !is_online && (publish.qos == 0 || (is_complete && matching.iter().all(|one| one.qos == 0))) {
            let part = if publish.qos == 0 { "message" } else { "subscription" };
            let summary = format!(
                "The client was offline. The {part} had QoS 0, so the session did not queue the message."
            );
            return Some(Finding::new(Verdict::OfflineQos0, summary));
        }
        self.after
            .iter()
            .find(|event| event.is_lifecycle())
            .filter(|_| !is_online)
            .and_then(|next| session_end(next))
    }

    /// The current connection is older than the message, but events since the publish were evicted.
    fn connected_without_events(&self) -> Finding {
        let (evidence, time_ms) = (self.evidence, self.subject.time_ms());
        let has_match = evidence.matching().next().is_some()
            || self
                .before
                .iter()
                .any(|event| event.changes_subscription() && evidence.matches(event.filter()));
        let can_be_delivered =
            self.subject.publish.has_receivers && !evidence.delivery_gaps(time_ms).is_empty();
        if has_match || can_be_delivered {
            return self.unknown(LinkName::Subscription, "which subscriptions the client had");
        }
        let mut finding = self.without_subscription(evidence.subscriptions().unwrap_or_default());
        finding.summary += " This result is based on the current subscriptions.";
        finding
    }

    /// A connection that was open at the publish is still open, or its close is among the later events.
    fn is_online(&self) -> bool {
        let connects = || self.after.iter().filter(|event| event.is(EventKind::Connected));
        let mut closes = self.after.iter().filter(|event| event.is_close());
        closes.any(|close| connects().all(|connect| connect.details.connection != close.details.connection))
            || (self.evidence.connection().is_some() && connects().next().is_none())
    }

    /// Whether the offline client had a persistent session.
    fn has_session(&self) -> bool {
        match self.after.iter().find(|event| event.is_lifecycle()) {
            Some(next) if next.starts_session() => {
                self.previous().is_some_and(|event| event.details.persistent == Some(true))
            }
            Some(_) => true,
            None => self.evidence.subscriptions().is_some(),
        }
    }

    fn previous(&self) -> Option<&'a Event> {
        self.before.iter().copied().rfind(|event| event.is_lifecycle())
    }

    fn without_session(&self) -> Finding {
        let previous = self.previous();
        let is_clean = previous.is_some_and(|event| event.details.persistent == Some(false));
        if !is_clean && !self.evidence.has_owner() {
            return Finding::unknown(
                LinkName::Connection,
                "The client was offline. Its session cannot be read.",
                vec![NO_OWNER.into()],
            );
        }
        // `previous` excludes the events before a gap in the records.
        let recorded = previous.or_else(|| {
            self.evidence
                .events()
                .into_iter()
                .rfind(|event| event.is_lifecycle() && event.first_ms < self.subject.time_ms())
        });
        let offline = self.before.iter().chain(self.after.iter().take_while(|event| !event.is_lifecycle()));
        let rejections = offline.filter(|event| {
            event.is(EventKind::Rejected) && Some(event.last_ms) >= recorded.map(|recorded| recorded.last_ms)
        });
        if let Some(rejected) = rejections.max_by_key(|event| event.last_ms) {
            let (address, ClientEvent { last_time, reason, .. }) = (rejected.address(), &rejected.details);
            let summary = format!(
                "The client was offline. A connection from {address} was rejected at {last_time}: {reason}."
            );
            return Finding::new(super::quotas::of_login(reason), summary);
        }
        // The clean session of the second connection discarded the persistent session.
        if let Some((old, new)) =
            last_takeover(self.before).filter(|(old, _)| is_clean && old.details.persistent == Some(true))
        {
            return Finding::new(
                Verdict::TakenOver,
                format!("{} Both connections closed before the publish.", describe_takeover(old, new)),
            );
        }
        match previous {
            Some(Event { details: ClientEvent { time, reason, .. }, .. }) if is_clean => Finding::new(
                Verdict::OfflineCleanSession,
                format!(
                    "The client was offline and had a clean session. Its connection closed at {time}: {reason}."
                ),
            ),
            Some(_) | None => previous
                .and_then(|event| session_end(event).or_else(|| missing_session(event)))
                .or_else(|| self.later_subscription().map(subscribed_later))
                .unwrap_or_else(|| self.not_connected(recorded)),
        }
    }

    fn not_connected(&self, recorded: Option<&Event>) -> Finding {
        let mut finding = Finding::new(
            Verdict::NotConnected,
            "The client was not connected, and no session from that time exists.",
        );
        if let Some(Event { details: ClientEvent { time, reason, .. }, .. }) = recorded {
            finding.summary += &format!(" Its last recorded event was at {time}: {reason}.");
            finding.remedy = "Check that the client reconnects. Use QoS 1 and a persistent session.";
        }
        let from_ms = recorded.map_or(0, |event| event.last_ms);
        finding.gaps = self
            .evidence
            .gaps(from_ms, "client events", "diagnostics.eventBytes", |one| one.connections_since_ms);
        finding
    }

    /// Splits the earlier events at the start of the session.
    fn split_at_session(&self) -> (&'a [&'a Event], &'a [&'a Event]) {
        self.before.split_at(self.before.iter().rposition(|event| event.starts_session()).unwrap_or(0))
    }

    /// The known subscriptions, and whether they include all that matched.
    fn subscriptions(&self) -> (Vec<Subscription>, bool) {
        if self.complete_since_ms > self.subject.time_ms() {
            return (Vec::new(), false);
        }
        let (_, session) = self.split_at_session();
        let mut subscriptions = replay(session);
        let is_truncated = |event: &Event| event.changes_subscription() && event.filter().ends_with('…');
        // Earlier connections of the session can have used other brokers.
        let is_resumed = session.iter().any(|event| event.details.session_present == Some(true));
        let since_ms = if is_resumed {
            self.evidence.complete_since(|one| one.events_since_ms)
        } else {
            self.complete_since_ms
        };
        let mut is_complete =
            session.first().is_some_and(|first| first.starts_session() && first.first_ms >= since_ms)
                && (!is_resumed || self.evidence.missing.is_empty())
                && !session.iter().any(|event| is_truncated(event));
        if let Some(current) = self.evidence.subscriptions()
            && !self.after.iter().any(|event| event.starts_session() || is_truncated(event))
        {
            let changes = || self.after.iter().filter(|event| event.changes_subscription());
            let is_changed =
                |one: &Subscription| changes().any(|event| same_filter(event.filter(), &one.filter));
            subscriptions.retain(is_changed);
            subscriptions.extend(current.iter().filter(|one| !is_changed(one)).cloned());
            is_complete |= !changes().any(|event| self.evidence.matches(event.filter()));
        }
        (subscriptions, is_complete)
    }

    fn later_subscription(&self) -> Option<&'a Event> {
        self.after
            .iter()
            .copied()
            .find(|event| event.is(EventKind::Subscribed) && self.evidence.matches(event.filter()))
    }

    fn without_subscription(&self, subscriptions: &[Subscription]) -> Finding {
        let (_, session) = self.split_at_session();
        let removals =
            session.iter().filter(|event| event.is(EventKind::Unsubscribed) || event.denies("subscribe"));
        if let Some(event) = removals.rev().find(|event| self.evidence.matches(event.filter())) {
            let (filter, ClientEvent { time, reason, .. }) = (quoted(event.filter()), &event.details);
            return if event.is(EventKind::Unsubscribed) {
                Finding::new(
                    Verdict::Unsubscribed,
                    format!("The client unsubscribed from {filter} at {time}."),
                )
            } else {
                Finding::new(
                    Verdict::SubscribeRejected,
                    format!("The subscription to {filter} was rejected at {time}: {reason}."),
                )
            };
        }
        let mut finding = self
            .later_subscription()
            .map(subscribed_later)
            .or_else(|| self.lost_with_session())
            .unwrap_or_else(|| {
                Finding::new(Verdict::NoSubscription, "No subscription of the client matched the topic.")
            });
        let is_evicted =
            self.evidence.connection().is_some_and(|(host, live)| host.events_since_ms > live.since_ms);
        if finding.verdict == Verdict::NoSubscription && is_evicted {
            finding.gaps.push("Events of this connection were evicted. They can include a rejected SUBSCRIBE or an UNSUBSCRIBE.".into());
        }
        let filters = subscriptions.iter().map(|one| one.filter.as_str());
        if let Some(near) = near_miss::describe(filters, self.evidence.topic.as_str()) {
            finding.summary += &format!(" The nearest filter is {near}.");
        }
        finding
    }

    /// Explains the end of the previous session, if that session had a matching subscription.
    fn lost_with_session(&self) -> Option<Finding> {
        let (earlier, session) = self.split_at_session();
        replay(earlier).iter().find(|one| self.evidence.matches(&one.filter))?;
        let start = session.first()?;
        let mut finding = match last_takeover(self.before).filter(|(_, new)| new.starts_session()) {
            Some((old, new)) => Finding::new(Verdict::TakenOver, describe_takeover(old, new)),
            None => {
                let end = earlier.iter().rfind(|event| event.is_lifecycle());
                session_end(end.filter(|end| end.is(EventKind::SessionExpired)).unwrap_or(start))?
            }
        };
        finding.summary += " The new session had no matching subscription.";
        Some(finding)
    }

    fn unknown(&self, link: LinkName, question: &str) -> Finding {
        let from_ms = if link == LinkName::Connection { self.subject.time_ms() } else { 0 };
        let gaps =
            self.evidence.gaps(from_ms, "client events", "diagnostics.eventBytes", |one| one.events_since_ms);
        Finding::unknown(
            link,
            format!("The records do not show {question} at the time of the publish."),
            gaps,
        )
    }
}

/// The subscriptions that result from `events`.
fn replay(events: &[&Event]) -> Vec<Subscription> {
    let mut subscriptions: Vec<Subscription> = Vec::new();
    for event in events.iter().filter(|event| event.starts_session() || event.changes_subscription()) {
        subscriptions.retain(|one| !event.starts_session() && !same_filter(&one.filter, event.filter()));
        if let Some(qos) = event.details.qos {
            let (filter, no_local) = (event.filter().to_owned(), event.details.no_local == Some(true));
            subscriptions.push(Subscription { filter, qos, no_local, skips_retained: false });
        }
    }
    subscriptions
}

/// `$queue/FILTER` has two spellings.
fn same_filter(one: &str, other: &str) -> bool {
    let shared = |text: &str| tidemill_core::topic::SharedFilter::parse(&text.into());
    one == other || shared(one).is_some_and(|one| Some(one) == shared(other))
}

fn session_end(event: &Event) -> Option<Finding> {
    let (time, address) = (&event.details.time, event.address());
    if event.details.cause.as_deref() == Some("administrator") {
        let summary =
            format!("An administrator deleted the session at {time}, with its subscriptions and its queue.");
        return Some(Finding::new(Verdict::SessionDeleted, summary));
    }
    if event.is(EventKind::SessionExpired) {
        let summary =
            format!("The session expired at {time}, which deleted its subscriptions and its queue.");
        return Some(Finding::new(Verdict::SessionExpired, summary));
    }
    let summary = format!(
        "The client connected from {address} at {time} with Clean Start, so it did not resume its session."
    );
    (event.details.clean_start == Some(true)).then(|| Finding::new(Verdict::SessionReplaced, summary))
}

/// The session outlasted its last connection, and no event shows its end.
fn missing_session(close: &Event) -> Option<Finding> {
    let summary = format!(
        "The client disconnected at {}. Its persistent session no longer exists, and the cause is not recorded.",
        close.details.time
    );
    let remedy = "Check the Session Expiry Interval, and check whether an administrator deleted the session.";
    close.is_close().then(|| Finding::new(Verdict::NotConnected, summary).with_remedy(remedy))
}

fn subscribed_later(event: &Event) -> Finding {
    let summary = format!(
        "The client subscribed to {} at {}, after the publish.",
        quoted(event.filter()),
        event.details.time
    );
    Finding::new(Verdict::SubscribedLater, summary)
}

/// The close of the previous connection and the start of the last connection, if the last one replaced the previous one.
pub(super) fn last_takeover<'a>(events: &[&'a Event]) -> Option<(&'a Event, &'a Event)> {
    let new = *events.iter().rfind(|event| event.is(EventKind::Connected))?;
    let old = *events
        .iter()
        .rfind(|event| event.is_close() && event.details.connection != new.details.connection)?;
    old.is(EventKind::TakenOver).then_some((old, new))
}

pub(super) fn describe_takeover(old: &Event, new: &Event) -> String {
    format!(
        "A connection from {} took over the client ID from {} at {}.",
        new.address(),
        old.address(),
        new.details.time
    )
}
