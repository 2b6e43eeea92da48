//! Parses `TIDEMILL_LOG`.

use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::{LevelFilter, ParseError};

/// The targets that also select other crates. A more specific target comes later.
const ALSO_SELECTS: [(&str, &[&str]); 2] = [
    (
        "tidemill_broker",
        &[
            "tidemill_cluster",
            "tidemill_leases",
            "tidemill_owner",
            "tidemill_runtime",
            "tidemill_server",
            "tidemill_store",
            "tidemill_streams",
        ],
    ),
    ("tidemill_broker::owner", &["tidemill_owner", "tidemill_streams::owner"]),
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
    // Of two directives for one target the later one applies, so the given directives come last.
    let mut all = String::new();
    for (target, others) in ALSO_SELECTS {
        for (_, rest) in directives.split(',').map(split_target).filter(|(given, _)| *given == target) {
            all.extend(others.iter().map(|other| format!("{other}{rest},")));
        }
    }
    EnvFilter::builder().parse(all + directives).map_err(FilterError::Syntax)
}

fn split_target(directive: &str) -> (&str, &str) {
    let directive = directive.trim();
    directive.split_at(directive.find(['=', '[']).unwrap_or(directive.len()))
}

#[cfg(test)]
mod tests {
    use super::*;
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
    fn the_target_of_the_broker_also_selects_other_crates() {
        for (directives, expected) in [
            ("info", [false; 5]),
            ("tidemill_broker=debug", [true; 5]),
            ("warn,tidemill_broker::owner=debug", [true, true, false, false, false]),
            ("tidemill_broker::owner=off,tidemill_broker=debug", [false, false, true, true, true]),
            ("tidemill_owner=debug,tidemill_broker=warn", [true, false, false, false, false]),
            ("tidemill_server=debug,tidemill_broker=warn", [false, false, false, false, true]),
            ("tidemill_broker::admin::audit=debug", [false; 5]),
        ] {
            assert_eq!(selected(directives), expected, "{directives}");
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
