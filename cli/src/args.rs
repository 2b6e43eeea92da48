//! The command line.

use crate::commands::Command;
use crate::context::Connection;
use crate::output::{Format, escape};
use clap::error::ErrorKind;
use clap::{CommandFactory, FromArgMatches};
use std::ffi::OsString;
use std::path::Path;

/// Inspect and manage a Tidemill MQTT broker or cluster
#[derive(Debug, clap::Parser)]
#[command(name = "tidemill", version = env!("VERSION_AND_COMMIT"), after_help = "Examples:
  tidemill status
  tidemill why pump-7 devices/pump-7/cmd
  tidemill clients --url http://broker:8080 --token-file admin.token
  kubectl tidemill top -n messaging

Exit codes:
  0 success        3 broker unavailable   6 unhealthy or not delivered   130 interrupted
  1 other error    4 access denied        7 broker too old               141 output closed
  2 invalid input  5 not found            8 incomplete result")]
pub(crate) struct Arguments {
    #[command(subcommand)]
    pub(crate) command: Command,
    /// Output format
    #[arg(short, long, global = true, value_name = "FORMAT", default_value = "table", display_order = 100)]
    pub(crate) output: Format,
    #[command(flatten)]
    pub(crate) connection: Connection,
}

impl Arguments {
    /// Exits after it has printed help or a usage error.
    pub(crate) fn of_process() -> Self {
        let command = Self::command().bin_name(if is_plugin() { "kubectl tidemill" } else { "tidemill" });
        let words: Vec<_> = std::env::args_os().collect();
        let matches = parse(&command, &words).map_err(|error| {
            // A usage error repeats an argument, which can be a client ID.
            let escaped: Vec<_> =
                words.iter().map(|word| escape::text(&word.to_string_lossy()).into()).collect();
            parse(&command, &escaped).err().unwrap_or(error)
        });
        matches.and_then(|matches| Self::from_arg_matches(&matches)).unwrap_or_else(|error| error.exit())
    }
}

/// Also accepts the options of `list` without that word, as in `clients --all`.
fn parse(command: &clap::Command, words: &[OsString]) -> Result<clap::ArgMatches, clap::Error> {
    command.clone().try_get_matches_from(words).or_else(|error| {
        let index = words
            .iter()
            .position(|word| command.find_subcommand(word).is_some_and(clap::Command::has_subcommands));
        // `retained delete --all` must not become a list with the filter `delete`.
        let index = index.filter(|index| {
            command
                .find_subcommand(&words[*index])
                .is_some_and(|parent| words.iter().all(|word| parent.find_subcommand(word).is_none()))
        });
        let Some(index) = index.filter(|_| error.kind() == ErrorKind::UnknownArgument) else {
            return Err(error);
        };
        let mut words = words.to_vec();
        words.insert(index + 1, "list".into());
        let retried = command.clone().try_get_matches_from(words);
        retried.map_err(|second| if second.kind() == ErrorKind::UnknownArgument { error } else { second })
    })
}

pub(crate) fn is_plugin() -> bool {
    has_name("kubectl-tidemill")
}

/// Prefixes a command, or the quoted commands in a hint, with `kubectl` if this program runs as its plugin.
pub(crate) fn as_invoked(text: &str) -> String {
    match (is_plugin(), text.starts_with("tidemill ")) {
        (true, true) => format!("kubectl {text}"),
        (true, false) => text.replace("`tidemill ", "`kubectl tidemill "),
        (false, _) => text.to_owned(),
    }
}

/// Whether the program was started under this file name.
pub(crate) fn has_name(name: &str) -> bool {
    std::env::args_os().next().is_some_and(|program| Path::new(&program).ends_with(name))
}

/// An empty name would select a different route.
pub(crate) fn non_empty(text: &str) -> Result<String, &'static str> {
    if text.is_empty() { Err("it must not be empty") } else { Ok(text.to_owned()) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    const REFERENCE: &str = include_str!("../../docs/reference/commands.md");

    /// Parses each line that starts with the program name, and returns the number of these lines.
    fn parse_examples(text: &str) -> usize {
        let lines =
            text.lines().map(|line| line.trim_start_matches([' ', '$']).trim_start_matches("kubectl "));
        let examples: Vec<_> = lines.filter(|line| line.starts_with("tidemill ")).collect();
        for example in &examples {
            let words = example.split_whitespace().take_while(|word| !matches!(*word, "|" | ">" | "#"));
            if let Err(error) = Arguments::try_parse_from(words.map(|word| word.trim_matches('\''))) {
                panic!("{example}: {error}");
            }
        }
        examples.len()
    }

    #[test]
    fn every_command_has_valid_examples() {
        Arguments::command().debug_assert();
        let root = Arguments::command();
        for command in root.get_subcommands().chain([&root]) {
            let help = command.get_after_help().map(ToString::to_string).unwrap_or_default();
            assert!(parse_examples(&help) > 0, "{command} has no example");
        }
        assert!(parse_examples(include_str!("../../docs/tools.md")) > 10);
    }

    #[test]
    fn the_reference_lists_every_command_and_option() {
        let (_, rest) = REFERENCE.split_once("\n## tidemill\n").unwrap();
        let (section, _) = rest.split_once("\n## ").unwrap();
        let root = Arguments::command();
        let mut pending = vec![&root];
        while let Some(command) = pending.pop() {
            assert!(section.contains(command.get_name()), "{command}");
            for option in command.get_arguments().filter_map(clap::Arg::get_long) {
                assert!(section.contains(&format!("--{option}")), "{command} --{option}");
            }
            // docs/tools.md describes the options of `bench`.
            pending.extend(command.get_subcommands().filter(|command| command.get_name() != "bench"));
        }
    }
}
