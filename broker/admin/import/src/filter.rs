//! The topic filters of other brokers' rules.

use tidemill_access::rules::has_mistaken_placeholder;
use tidemill_core::topic::TopicFilter;

pub(crate) const USER_NAME: &str = "${username}";
pub(crate) const CLIENT_ID: &str = "${clientid}";
const PLACEHOLDER: &str = "it contains an unsupported placeholder";

pub(crate) enum Filter {
    /// Also the topics that begin with `$`.
    All,
    /// As our rules write it.
    Exact(String),
    /// Our rules cannot say this.
    Foreign { text: String, reason: &'static str },
}

impl Filter {
    /// From a filter that has our placeholders.
    pub(crate) fn template(text: &str) -> Self {
        Self::checked(text, &text.replace(USER_NAME, "u").replace(CLIENT_ID, "c"), text.to_owned())
    }

    /// From a filter in which nothing is a placeholder.
    pub(crate) fn plain(text: &str) -> Self {
        Self::checked(text, text, text.to_owned())
    }

    /// From a filter in which the levels `%u` and `%c` are placeholders.
    pub(crate) fn pattern(text: &str) -> Self {
        Self::checked(text, text, replace_percent_levels(text))
    }

    /// For a subscription to this very filter.
    pub(crate) fn literal(text: &str) -> Self {
        Self::checked(text, text, format!("eq {text}"))
    }

    /// `filled` is `text` without the placeholders that are understood.
    fn checked(text: &str, filled: &str, ours: String) -> Self {
        let reason =
            if filled.contains("${") || has_mistaken_placeholder(ours.strip_prefix("eq ").unwrap_or(&ours)) {
                PLACEHOLDER
            } else if without_share(text) != text {
                "rules do not distinguish shared subscriptions from other subscriptions"
            } else if text.starts_with("eq ") || TopicFilter::parse(filled).is_err() {
                "it is not a valid topic filter for a rule"
            } else {
                return Self::Exact(ours);
            };
        Self::Foreign { text: text.to_owned(), reason }
    }
}

pub(crate) fn replace_percent_levels(text: &str) -> String {
    let levels = text.split('/').map(|level| match level {
        "%u" => USER_NAME,
        "%c" => CLIENT_ID,
        other => other,
    });
    levels.collect::<Vec<_>>().join("/")
}

/// A filter that covers whatever `text` may have meant; `None` if only all topics do.
pub(crate) fn widen(text: &str) -> Option<String> {
    let is_sure = |level: &&str| *level == "+" || !level.contains(['+', '#', '%', '{']);
    let levels: Vec<_> = without_share(text).split('/').take_while(is_sure).chain(["#"]).collect();
    let wider = levels.join("/");
    (levels.len() > 1 && matches!(Filter::plain(&wider), Filter::Exact(_))).then_some(wider)
}

fn without_share(text: &str) -> &str {
    match text.strip_prefix("$share/") {
        Some(rest) => rest.split_once('/').map_or("#", |(_, filter)| filter),
        None => text.strip_prefix("$queue/").unwrap_or(text),
    }
}
