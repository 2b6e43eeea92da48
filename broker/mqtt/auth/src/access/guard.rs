//! The rights of one connection. It follows changes of the rules with the next message.

mod streams;
mod tenancy;

use super::users::StoredLogin;
use super::wills::long_form;
use super::{AccessControl, LoginEnd, Withdrawal, publishing};
use crate::quota::Account;
use bytestring::ByteString;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;
use tidemill_access::client::{Client, Grant};
use tidemill_access::known::KnownTopics;
use tidemill_access::policy::{Act, Policy, Request, Rights};
use tidemill_access::reach::Reach;
use tidemill_core::attach::StoredSubscription;
use tidemill_core::message::Message;
use tidemill_core::packet::{QoS, Will, WillAuthor};
use tidemill_core::queue::dead_letter;
use tidemill_core::topic::SubscriptionTarget;

/// Bytes of the service's answers that a connection remembers; beyond that it forgets all.
const ANSWER_BYTES_MAX: usize = 128 << 10;
/// About what an answer takes beside its topic.
const ANSWER_BYTES: usize = 96;

/// A denial is counted and logged already.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Decision {
    Allow,
    Deny,
    /// Call [`AccessControl::ask`], and tell the guard the answer.
    Ask,
}

/// What follows from a denial by a rule, or by none.
type Refuse = fn(&Guard, Request<'_>, Option<&str>) -> Decision;

pub struct Guard {
    gate: Arc<AccessControl>,
    client: Client,
    grant: Grant,
    rights: Rights,
    known: KnownTopics,
    /// The generation of the files that `rights` and `known` are of.
    rights_of: u64,
    withdrawals: Box<[Withdrawal]>,
    /// The generation at which they were last called. Files may have changed during the login.
    withdrawals_of: Option<u64>,
    stored: Option<StoredLogin>,
    account: Option<Arc<Account>>,
    /// How often `grant` was replaced.
    renewals: u32,
    reads_streams: bool,
    /// Why the connection must end.
    end: Option<LoginEnd>,
    /// Present if there is a service for rights.
    answers: Option<Box<Answers>>,
    /// Groups of its session that it had no right to when it connected.
    left_out: Box<[StoredSubscription]>,
}

/// What the service has said.
#[derive(Default)]
struct Answers {
    /// By act, topic, QoS and retain flag: whether it is allowed, and since when that is known.
    requests: BTreeMap<(&'static str, String, QoS, bool), (bool, Instant)>,
    bytes: usize,
    /// It is not asked for each message: those of these subscriptions get through.
    subscriptions: BTreeSet<SubscriptionTarget>,
    /// The service has allowed the will. If false, a rule has, or there is no will.
    has_allowed_will: bool,
}

impl Guard {
    pub(super) fn new(
        gate: Arc<AccessControl>,
        client: Client,
        grant: Grant,
        withdrawals: Box<[Withdrawal]>,
        stored: Option<StoredLogin>,
        account: Option<Arc<Account>>,
    ) -> Self {
        let rights_of = gate.reloads.generation();
        let client = tenancy::updated(client, &gate.tenants);
        let rights = gate.policy_of(client.user.as_deref()).rights_of(&client, &grant);
        gate.metrics.access().unfit_names.inc_by(rights.has_unfit_name().into());
        let (known, answers) = (KnownTopics::default(), gate.asks_rights().then(Box::default));
        Self {
            gate,
            client,
            grant,
            rights,
            known,
            rights_of,
            withdrawals,
            withdrawals_of: None,
            account,
            stored,
            renewals: 0,
            end: None,
            reads_streams: false,
            left_out: Box::default(),
            answers,
        }
    }

    #[must_use]
    #[inline]
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Whom its session belongs to. A name that nothing has proved keeps others out, too, but is no user's.
    #[must_use]
    pub fn session_user(&self) -> Option<ByteString> {
        self.client
            .user
            .clone()
            .or_else(|| Some(format!("(unproved) {}", self.grant.claimed_user.as_ref()?).into()))
    }

    /// Whether [`Self::may_publish`] needs a new answer of the service first.
    #[inline]
    pub fn must_ask(&mut self, request: Request<'_>) -> bool {
        let Some(keeps) = self.gate.rights.as_ref().map(|service| service.answers_keep) else { return false };
        !self.is_known(request)
            && self.answer_to(request).is_none_or(|(_, since)| since.elapsed() >= keeps)
            && self.rights.decide(request).rule.is_none()
    }

    pub fn note_answer(&mut self, request: Request<'_>, is_allowed: bool) {
        let Some(answers) = &mut self.answers else { return };
        answers.bytes += ANSWER_BYTES + request.topic.len();
        if answers.bytes > ANSWER_BYTES_MAX {
            (answers.requests, answers.bytes) = (BTreeMap::new(), 0);
        }
        answers.requests.insert(
            (request.act.as_str(), request.topic.to_owned(), request.qos, request.retain),
            (is_allowed, Instant::now()),
        );
    }

    #[inline]
    pub fn may_publish(&mut self, request: Request<'_>) -> bool {
        self.is_known(request)
            || self.authorize(request, |guard| {
                guard.answer_to(request).is_some_and(|(is_allowed, _)| is_allowed)
            })
    }

    #[inline]
    pub fn may_receive(&mut self, message: &Message, qos: QoS) -> bool {
        let request =
            Request { act: Act::Receive, topic: message.topic.as_str(), qos, retain: message.retain };
        self.is_known(request)
            || self.authorize(request, |guard| {
                let mut granted = guard.answers.iter().flat_map(|answers| &answers.subscriptions);
                granted.any(|target| target.filter().matches(&message.topic))
            })
    }

    /// Whether the client may receive the original topic of a dead letter. Queues also hold messages that their clients may
    /// not receive. Other messages are allowed.
    pub fn decide_origin(&mut self, message: &Message, qos: QoS) -> Decision {
        let Some(question) = Self::origin_question(message, qos) else { return Decision::Allow };
        self.follow_rules();
        let keeps = self.gate.rights.as_ref().map(|service| service.answers_keep);
        let must_ask = keeps.is_some_and(|keeps| {
            self.answer_to(question).is_none_or(|(_, since)| since.elapsed() >= keeps)
                && self.rights.decide(Request { act: Act::Receive, ..question }).rule.is_none()
        });
        if must_ask { Decision::Ask } else { self.decide_answered_origin(question) }
    }

    /// The question for the service about a dead letter: whether the client may subscribe to its original topic.
    #[must_use]
    #[inline]
    pub fn origin_question(message: &Message, qos: QoS) -> Option<Request<'_>> {
        let mut properties = message.properties.as_ref()?.user_properties.iter();
        let (_, topic) = properties.rfind(|(name, _)| name == dead_letter::TOPIC)?;
        Some(Request { act: Act::Subscribe, topic, qos, retain: false })
    }

    /// Decides by the rules, or else by the last answer to `question`. The result says nothing about other messages.
    pub fn decide_answered_origin(&self, question: Request<'_>) -> Decision {
        let request = Request { act: Act::Receive, ..question };
        let verdict = self.rights.decide(request);
        let is_allowed = if verdict.rule.is_none() && self.answers.is_some() {
            self.answer_to(question).is_some_and(|(is_allowed, _)| is_allowed)
        } else {
            verdict.is_allowed
        };
        if is_allowed { Decision::Allow } else { self.gate.refuse(&self.client, request, verdict.rule) }
    }

    /// The connection ends when rules allow one of these again, so that its next one joins.
    pub fn leave_out(&mut self, groups: Vec<StoredSubscription>) {
        self.left_out = groups.into();
    }

    /// What a subscription asks for.
    #[must_use]
    pub fn subscribing(subscription: &StoredSubscription) -> Request<'_> {
        let (topic, qos) = (subscription.target.filter().as_str(), subscription.options.qos);
        Request { act: Act::Subscribe, topic, qos, retain: false }
    }

    pub fn decide_subscription(&mut self, subscription: &StoredSubscription) -> Decision {
        self.rule_on(subscription, |guard, request, rule| guard.gate.refuse(&guard.client, request, rule))
    }

    /// Whether the client may read the part of a stream that `request` subscribes to. The service decides only
    /// `question`, which is about the whole stream. Pass its answer to [`Self::note_answer`], and call again.
    pub fn decide_stream(&mut self, request: Request<'_>, question: Request<'_>) -> Decision {
        self.follow_rules();
        self.reads_streams = true;
        let refuse: Refuse = |guard, request, rule| guard.gate.refuse(&guard.client, request, rule);
        let decision = self.rule_on_request(request, Reach::Stream, refuse);
        let Some(service) = self.gate.rights.as_ref().filter(|_| decision == Decision::Ask) else {
            return decision;
        };
        match self.answer_to(question).filter(|(_, since)| since.elapsed() < service.answers_keep) {
            Some((true, _)) => Decision::Allow,
            Some((false, _)) => refuse(self, request, None),
            None => Decision::Ask,
        }
    }

    /// Whether the rules decide the same for a part of a stream as for all of it.
    #[must_use]
    pub fn rules_treat_alike(&self, part: Request<'_>, whole: Request<'_>) -> bool {
        let decide = |request| self.rule_on_request(request, Reach::Stream, |_, _, _| Decision::Deny);
        decide(part) == decide(whole)
    }

    fn rule_on(&mut self, subscription: &StoredSubscription, refuse: Refuse) -> Decision {
        self.follow_rules();
        let reach = match subscription.target {
            SubscriptionTarget::Filter(_) => Reach::Part,
            SubscriptionTarget::Shared(_) => Reach::Whole,
        };
        self.rule_on_request(Self::subscribing(subscription), reach, refuse)
    }

    fn rule_on_request(&self, request: Request<'_>, reach: Reach, refuse: Refuse) -> Decision {
        let verdict = reach.decide(&self.rights, request);
        let is_open = verdict.rule.is_none() && self.answers.is_some();
        let denial = Some(verdict).filter(|verdict| !verdict.is_allowed && !is_open).or_else(|| {
            reach.gaps(&self.rights, request.topic, request.qos).find(|gap| gap.rule.is_some() || !is_open)
        });
        match denial {
            Some(denial) => refuse(self, request, denial.rule),
            None if is_open => Decision::Ask,
            None => Decision::Allow,
        }
    }

    pub fn note_subscription(&mut self, subscription: &StoredSubscription, is_allowed: bool) -> Decision {
        if !is_allowed {
            return self.gate.refuse(&self.client, Self::subscribing(subscription), None);
        }
        self.answers.get_or_insert_default().subscriptions.insert(subscription.target.clone());
        Decision::Allow
    }

    /// Forgets the answers about subscriptions that have ended.
    pub fn keep_subscriptions(&mut self, exists: impl FnMut(&SubscriptionTarget) -> bool) {
        if let Some(answers) = &mut self.answers {
            answers.subscriptions.retain(exists);
        }
    }

    /// Records whether the service or a rule has allowed the will.
    pub fn note_will(&mut self, will: &Will) {
        if let Some(answers) = &mut self.answers {
            answers.has_allowed_will = self.rights.decide(publishing(will)).rule.is_none();
        }
    }

    /// Whether the rule that allowed the will was removed. The owner would assume that the service has allowed it.
    pub fn has_lost_will(&mut self, will: &Will) -> bool {
        self.follow_rules();
        // The owner knows neither the alias nor a renewed grant, so only this check applies their rules.
        if self.client.alias.is_some() || self.renewals > 0 {
            let verdict = self.rights.decide(publishing(will));
            if !verdict.is_allowed && (verdict.rule.is_some() || self.answers.is_none()) {
                return self.gate.refuse(&self.client, publishing(will), verdict.rule) == Decision::Deny;
            }
        }
        self.answers.as_ref().is_some_and(|answers| !answers.has_allowed_will)
            && self.rights.decide(publishing(will)).rule.is_none()
            && self.gate.refuse(&self.client, publishing(will), None) == Decision::Deny
    }

    /// The client that the owner checks when it publishes the will. A stored will has neither the alias nor the rules of
    /// the login, so a will that depends on them skips the ACL.
    #[must_use]
    pub fn author_of(&self, will: &Will) -> Box<WillAuthor> {
        let (policy, request) = (self.gate.policy_of(self.client.user.as_deref()), publishing(will));
        let stored = Client { alias: None, ..self.client.clone() };
        let rights = policy.rights_of(&stored, &Grant::default());
        let verdict = rights.decide(request);
        let needs_alias =
            self.client.alias.is_some() && self.rights.decide(request).is_allowed && !verdict.is_allowed;
        let of_login = Policy::default().rights_of(&self.client, &self.grant);
        let skips_acl = needs_alias || of_login.decide(request).rule.is_some() && !policy.is_open();
        let needs_rule = self.gate.asks_rights() && verdict.rule.is_some();
        let address =
            stored.address.map(|address| if needs_rule { long_form(address) } else { address.to_string() });
        let Client { user, listener, .. } = stored;
        Box::new(WillAuthor { user, address: address.unwrap_or_default().into(), listener, skips_acl })
    }

    /// Whether it has judged a stream, and files have changed since the last [`Self::check_end`].
    #[must_use]
    #[inline]
    pub fn has_news_for_streams(&self) -> bool {
        self.reads_streams
            && (self.withdrawals_of != Some(self.gate.generation())
                || self.stored.as_ref().is_some_and(StoredLogin::is_outdated))
    }

    /// Increases when the permissions of the login change.
    #[must_use]
    pub fn renewals(&self) -> u64 {
        self.renewals.into()
    }

    pub fn has_identity_of(&self, grant: &Grant) -> bool {
        self.grant.user == grant.user && self.grant.tenant == grant.tenant
    }

    /// Replaces the permissions and the expiry time of the login.
    pub fn renew(&mut self, grant: Grant) {
        self.rights = self.gate.policy_of(self.client.user.as_deref()).rights_of(&self.client, &grant);
        (self.grant, self.known, self.withdrawals_of) = (grant, KnownTopics::default(), None);
        self.renewals = self.renewals.checked_add(1).unwrap_or(1);
    }

    /// Whether the login has ended by now, and why.
    pub fn check_end(&mut self, now_ms: u64) -> Option<LoginEnd> {
        if let (Some(login), Some(name)) = (&mut self.stored, &self.client.user) {
            match login.refresh(&self.gate.users, name) {
                Ok(None) => {}
                Ok(Some(grant)) => self.renew(grant),
                Err(end) => self.end = Some(end),
            }
        }
        let generation = self.gate.reloads.generation();
        if self.grant.ends_ms.is_some_and(|ends_ms| ends_ms <= now_ms) {
            self.end = Some(LoginEnd::Expired);
        } else if self.withdrawals_of.replace(generation) != Some(generation) {
            self.end = self.end.or_else(|| self.withdrawals.iter().find_map(|withdrawal| withdrawal()));
            self.end = self.end.or_else(|| self.has_other_tenant().then_some(LoginEnd::TenantChanged));
            if self
                .left_out
                .clone()
                .iter()
                .any(|group| self.rule_on(group, |_, _, _| Decision::Deny) == Decision::Allow)
            {
                self.end.get_or_insert(LoginEnd::Rejoin);
            }
        }
        self.end
    }

    /// What [`Self::check_end`] has said.
    #[must_use]
    #[inline]
    pub fn end(&self) -> Option<LoginEnd> {
        self.end
    }

    #[inline]
    pub fn is_known(&mut self, request: Request<'_>) -> bool {
        self.follow_rules();
        self.known.allows(request)
    }

    #[inline]
    fn follow_rules(&mut self) {
        let generation = self.gate.reloads.generation();
        if self.rights_of != generation {
            self.reload_rules(generation);
        }
    }

    #[cold]
    fn reload_rules(&mut self, generation: u64) {
        self.client = tenancy::updated(std::mem::take(&mut self.client), &self.gate.tenants);
        self.rights = self.gate.policy_of(self.client.user.as_deref()).rights_of(&self.client, &self.grant);
        (self.known, self.rights_of) = (KnownTopics::default(), generation);
    }

    fn authorize(&mut self, request: Request<'_>, service_allows: impl FnOnce(&Self) -> bool) -> bool {
        let verdict = self.rights.decide(request);
        let is_of_service = verdict.rule.is_none() && self.answers.is_some();
        let is_allowed = if is_of_service { service_allows(self) } else { verdict.is_allowed };
        // Answers about publishing expire.
        if is_allowed && !(is_of_service && request.act == Act::Publish) {
            self.known.remember(request);
        }
        is_allowed || self.gate.refuse(&self.client, request, verdict.rule) == Decision::Allow
    }

    fn answer_to(&self, request: Request<'_>) -> Option<(bool, Instant)> {
        self.answers
            .as_ref()?
            .requests
            .get(&(request.act.as_str(), request.topic.to_owned(), request.qos, request.retain))
            .copied()
    }
}

impl std::fmt::Debug for Guard {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Guard").field("client", &self.client).finish_non_exhaustive()
    }
}
