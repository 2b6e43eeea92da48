//! The tests of rules: `USER [as CLIENT] [from ADDRESS] [on LISTENER] may [not] ACTION TOPIC`.

use crate::client::{Client, Grant};
use crate::policy::{Act, Policy, Request, Rights, Verdict};
use tidemill_core::topic::TopicFilter;

/// Stands for a client without a user.
pub const ANONYMOUS: &str = "anonymous";
const FORM: &str =
    "expected USER [as CLIENT] [from ADDRESS] [on LISTENER] may [not] publish|subscribe|receive|read TOPIC";

#[derive(Debug, Clone)]
pub(crate) struct Expectation {
    sentence: String,
    client: Client,
    may: bool,
    acts: &'static [Act],
    topic: TopicFilter,
}

/// The rules do not do what one of their tests says.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("expected is '{sentence}', but it is {verdict}")]
pub struct Unmet {
    sentence: String,
    verdict: String,
}

/// What a word for an action takes. The last one is that by which a message gets through.
#[must_use]
pub fn acts_of(word: &str) -> Option<&'static [Act]> {
    Some(match word {
        "publish" | "write" => &[Act::Publish],
        "subscribe" => &[Act::Subscribe],
        "receive" => &[Act::Receive],
        "read" => &[Act::Subscribe, Act::Receive],
        _ => return None,
    })
}

/// Runs the tests of all files against all rules.
///
/// # Errors
///
/// The first that is [`Unmet`]: do not use these rules.
pub fn check(policy: &Policy) -> Result<(), Unmet> {
    for expectation in policy.files.iter().flat_map(|file| &file.expectations) {
        let rights = policy.rights_of(&expectation.client, &Grant::default());
        if let Some(verdict) = expectation.contradiction(&rights) {
            return Err(Unmet { sentence: expectation.sentence.clone(), verdict: verdict.to_string() });
        }
    }
    Ok(())
}

impl Expectation {
    pub(crate) fn parse(sentence: &str) -> Result<Self, String> {
        let (who, what) = sentence.split_once(" may ").ok_or(FORM)?;
        let negated = what.trim().strip_prefix("not ");
        let (action, topic) = negated.unwrap_or(what).trim().split_once(' ').ok_or(FORM)?;
        let topic = topic.trim().strip_prefix("to ").unwrap_or(topic).trim();
        Ok(Self {
            sentence: sentence.to_owned(),
            client: parse_client(who.trim())?,
            may: negated.is_none(),
            acts: acts_of(action).ok_or(FORM)?,
            topic: TopicFilter::parse(topic).map_err(|error| error.to_string())?,
        })
    }

    /// "May" holds if all topics are allowed at some QoS; "may not" if no topic is allowed at any.
    fn contradiction<'a>(&self, rights: &'a Rights) -> Option<Verdict<'a>> {
        let requests = |act: &Act| Request::all(*act, self.topic.as_str());
        if self.may {
            let best = |act| {
                requests(act).map(|request| rights.decide(request)).min_by_key(|verdict| !verdict.is_allowed)
            };
            return self.acts.iter().filter_map(best).find(|verdict| !verdict.is_allowed);
        }
        let decide = if self.acts == [Act::Subscribe] { Rights::decide } else { Rights::decide_any };
        requests(self.acts.last()?).map(|request| decide(rights, request)).find(|verdict| verdict.is_allowed)
    }
}

/// From the end, because a user name may have spaces.
fn parse_client(mut who: &str) -> Result<Client, String> {
    let mut client = Client::default();
    while let Some((before, value)) = who.rsplit_once(' ')
        && let Some((user, word)) = before.trim_end().rsplit_once(' ')
    {
        match word {
            "as" => client.client_id = value.into(),
            "from" => {
                client.address = Some(value.parse().map_err(|_| format!("{value:?} is no IP address"))?)
            }
            "on" => client.listener = value.into(),
            _ => break,
        }
        who = user.trim_end();
    }
    if client.client_id.is_empty() {
        client.client_id = who.into();
    }
    Ok(Client { user: (who != ANONYMOUS).then(|| who.into()), ..client })
}
