//! Parses `TIDEMILL_LOG`. Directives with the module paths of 0.1.0 also select the crates to which that code has moved.

use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::{LevelFilter, ParseError};

const RELEASED_CRATE: &str = "tidemill_broker::";

/// The modules of 0.1.0 that have moved, with their current log targets.
const MOVED: &[(&str, &str)] = &[
    ("access", "tidemill_server::access"),
    ("admission", "tidemill_runtime::admission"),
    ("app", "tidemill_broker::assembly::running"),
    ("app::descriptors", "tidemill_broker::assembly::descriptors"),
    ("assembly::bridges", "tidemill_broker::assembly::adapters"),
    ("assembly::survey", "tidemill_broker::admin::survey"),
    ("background", "tidemill_runtime::background"),
    ("clock", "tidemill_runtime::clock"),
    ("cluster", "tidemill_cluster"),
    ("cluster::lease", "tidemill_leases"),
    ("connection", "tidemill_server::connection"),
    ("connection::lobby", "tidemill_server::connection::limiter"),
    ("connection::rights", "tidemill_server::connection::authorization"),
    ("format", "tidemill_runtime::format"),
    ("http", "tidemill_streams::http"),
    ("listener", "tidemill_server::listener"),
    ("listener::door", "tidemill_server::listener::acceptor"),
    ("listener::visit", "tidemill_streams::http::connection"),
    ("log", "tidemill_store"),
    ("log::embedded", "tidemill_store_embedded"),
    ("log::kafka", "tidemill_store_kafka"),
    ("mailbox", "tidemill_server::mailbox"),
    ("metrics", "tidemill_server::metrics"),
    ("metrics::doors", "tidemill_server::metrics::access"),
    ("owner", "tidemill_owner"),
    ("owner::stream", "tidemill_streams::owner"),
    ("owner::stream::board", "tidemill_streams::owner::monitor"),
    ("registry", "tidemill_server::registry"),
    ("reload", "tidemill_server::reload"),
    ("router", "tidemill_server::router"),
    ("sockets", "tidemill_runtime::sockets"),
    ("streams", "tidemill_streams::service"),
    ("streams::shelf", "tidemill_streams::service::open_streams"),
    ("sys", "tidemill_server::sys"),
    ("transport", "tidemill_server::transport"),
];

/// `TIDEMILL_LOG` is invalid.
#[derive(Debug, thiserror::Error)]
pub enum FilterError {
    #[error(
        "TIDEMILL_LOG: '{word}' is not a log level; expected off, error, warn, info, debug or trace; \
         to select a module, use info,{word}=debug"
    )]
    Level { word: String },
    /// The text of a [`ParseError`] includes its cause, so it is not a source.
    #[error("TIDEMILL_LOG is not a valid log filter: {0}")]
    Syntax(ParseError),
}

/// Builds the filter for comma-separated `directives`.
///
/// # Errors
///
/// [`FilterError::Level`] for a single word that is not a level. The filter would treat it as a module and log nothing
/// else.
pub fn parse(directives: &str) -> Result<EnvFilter, FilterError> {
    let words = directives.split(',').map(str::trim);
    let mut words = words.filter(|word| !word.is_empty() && !word.contains(['=', '[', ']', '{', '}']));
    if let Some(word) = words.find(|word| word.parse::<LevelFilter>().is_err()) {
        return Err(FilterError::Level { word: word.to_owned() });
    }
    let mut given: Vec<_> = directives.split(',').map(split_target).collect();
    // Of two directives for one target the later one applies, so the more specific module comes last.
    given.sort_by_key(|(target, _)| target.len());
    let mut all = String::new();
    for (target, rest) in given.iter().filter(|(target, _)| target.starts_with("tidemill_broker")) {
        // A directive with a current path takes precedence.
        let is_given = |current: &str| {
            given.iter().any(|(other, _)| {
                other.starts_with("tidemill_")
                    && !other.starts_with("tidemill_broker")
                    && current.starts_with(other)
            })
        };
        all.extend(
            current_targets(target)
                .iter()
                .filter(|current| !is_given(current))
                .map(|current| format!("{current}{rest},")),
        );
    }
    EnvFilter::builder().parse(all + directives).map_err(FilterError::Syntax)
}

fn split_target(directive: &str) -> (&str, &str) {
    let directive = directive.trim();
    directive.split_at(directive.find(['=', '[']).unwrap_or(directive.len()))
}

/// The current targets of the code that `target` selected in 0.1.0. A target selects all that start with it.
fn current_targets(target: &str) -> Vec<String> {
    let moved = || MOVED.iter().map(|(module, current)| (format!("{RELEASED_CRATE}{module}"), *current));
    let within =
        moved().filter(|(released, _)| released.starts_with(target)).map(|(_, current)| current.to_owned());
    let parent = moved().rev().find_map(|(released, current)| {
        let below = target.strip_prefix(&released)?;
        (below.is_empty() || below.starts_with("::")).then(|| format!("{current}{below}"))
    });
    within.chain(parent).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;
    use tracing::Level;
    use tracing_subscriber::layer::SubscriberExt;

    /// Which of five crates log at the level `debug`.
    fn selected(directives: &str) -> [bool; 5] {
        tracing::subscriber::with_default(
            tracing_subscriber::registry().with(parse(directives).unwrap()),
            || {
                [
                    tracing::enabled!(target: "tidemill_owner::group", Level::DEBUG),
                    tracing::enabled!(target: "tidemill_streams::owner::fold", Level::DEBUG),
                    tracing::enabled!(target: "tidemill_leases::driver", Level::DEBUG),
                    tracing::enabled!(target: "tidemill_store_kafka::reader", Level::DEBUG),
                    tracing::enabled!(target: "tidemill_server::router", Level::DEBUG),
                ]
            },
        )
    }

    #[test]
    fn released_module_paths_select_the_same_code() {
        for (directives, expected) in [
            ("info", [false; 5]),
            ("tidemill_broker=debug", [true; 5]),
            ("warn,tidemill_broker::owner=debug", [true, true, false, false, false]),
            ("tidemill_broker::owner::group=debug", [true, false, false, false, false]),
            ("tidemill_broker::cluster::lease::driver=debug", [false, false, true, false, false]),
            ("tidemill_broker::log=debug,tidemill_broker=warn", [false, false, false, true, false]),
            ("tidemill_broker::owner::stream=off,tidemill_broker=debug", [true, false, true, true, true]),
            ("tidemill_owner=debug,tidemill_broker=warn", [true, false, false, false, false]),
            ("tidemill_server=debug,tidemill_broker=warn", [false, false, false, false, true]),
            ("tidemill_broker::log_command=debug", [false; 5]),
        ] {
            assert_eq!(selected(directives), expected, "{directives}");
        }
    }

    #[test]
    fn every_current_target_is_a_module() {
        for (_, current) in MOVED {
            let current = current.replace("tidemill_broker::admin", "tidemill_admin");
            let (name, module) = current.split_once("::").unwrap_or((&current, "lib"));
            let key = format!("{} = {{ path = \"broker/", name.replace('_', "-"));
            let entry = include_str!("../../Cargo.toml").lines().find_map(|line| line.strip_prefix(&key));
            let directory = entry.and_then(|entry| entry.split('"').next());
            assert!(directory.is_some() || name == "tidemill_broker", "{name}");
            let file = format!("{}/src/{}.rs", directory.unwrap_or("."), module.replace("::", "/"));
            assert!(Path::new(env!("CARGO_MANIFEST_DIR")).join(&file).exists(), "{file}");
        }
    }

    #[test]
    fn a_word_that_is_no_log_level_is_refused_by_name() {
        for (directives, word) in [
            ("inof", "inof"),
            ("info, debig", "debig"),
            ("tidemill_broker", "tidemill_broker"),
            ("a=b=c", ""),
        ] {
            let refused = parse(directives).unwrap_err().to_string();
            assert!(refused.starts_with("TIDEMILL_LOG") && refused.contains(word), "{refused}");
        }
        let taken = ["off", "Info", "trace", "info,", "warn,tidemill_broker::owner=debug", "no_module=trace"];
        for directives in taken.into_iter().chain(["info,[serve{member=a}]=debug", "[{member}]=trace"]) {
            assert!(parse(directives).is_ok(), "{directives}");
        }
    }
}
