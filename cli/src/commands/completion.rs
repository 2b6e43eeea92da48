//! Shell completion for `tidemill` and for `kubectl tidemill`.

use crate::args::Arguments;
use crate::error::Result;
use crate::output::{Format, Output};
use clap::CommandFactory;

#[derive(Debug, clap::Args)]
#[command(after_help = "For `kubectl tidemill`, link this program into PATH as kubectl_complete-tidemill.

Examples:
  source <(tidemill completion bash)
  tidemill completion zsh > \"${fpath[1]}/_tidemill\"
  tidemill completion fish > ~/.config/fish/completions/tidemill.fish")]
pub(crate) struct Args {
    /// Name of the shell
    shell: clap_complete::Shell,
}

pub(super) fn run(args: &Args, out: &Output) -> Result<()> {
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut Arguments::command(), "tidemill", &mut script);
    out.raw(&script)
}

/// kubectl passes the words after `kubectl tidemill`. It expects the candidates for the last word, and a directive.
pub(crate) fn for_kubectl() -> Result<()> {
    let words: Vec<_> = std::env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned()).collect();
    let out = Output::new(Format::Table);
    candidates(&words).into_iter().try_for_each(|candidate| out.line(candidate))?;
    out.line(":0")
}

fn candidates(words: &[String]) -> Vec<String> {
    let Some((last, earlier)) = words.split_last() else { return Vec::new() };
    let mut root = Arguments::command();
    root.build();
    let command =
        earlier.iter().fold(&root, |command, word| command.find_subcommand(word).unwrap_or(command));
    let options = command
        .get_arguments()
        .filter(|_| last.starts_with('-'))
        .filter_map(|one| Some(format!("--{}", one.get_long()?)));
    command
        .get_subcommands()
        .map(ToString::to_string)
        .chain(options)
        .filter(|name| name.starts_with(last))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kubectl_receives_subcommands_and_options() {
        assert_eq!(candidates(&["-n", "a", "clients", "ba"].map(String::from)), ["ban", "bans"]);
        assert_eq!(candidates(&["why", "--si"].map(String::from)), ["--since"]);
    }
}
