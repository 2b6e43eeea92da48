//! The program `tidemill`. Under the name `kubectl-tidemill`, it is a kubectl plugin.

fn main() -> std::process::ExitCode {
    tidemill_cli::main()
}
