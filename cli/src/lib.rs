//! The command-line client of the admin API.

mod api;
mod args;
mod bench;
mod commands;
mod context;
mod error;
mod format;
mod input;
mod interrupt;
mod kubernetes;
mod output;

use args::Arguments;
use context::Context;
use error::{Exit, Result};
use interrupt::Interrupt;
use output::Output;
use std::process::ExitCode;

/// Runs the command in the arguments of this process.
#[must_use]
pub fn main() -> ExitCode {
    let result = if args::has_name("kubectl_complete-tidemill") {
        commands::completion::for_kubectl()
    } else {
        kubernetes::kubectl::exec_if_requested().and_then(|()| run(Arguments::of_process()))
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            output::report(&error);
            ExitCode::from(error.exit as u8)
        }
    }
}

fn run(Arguments { command, connection, output }: Arguments) -> Result<()> {
    let runtime = tokio::runtime::Runtime::new()?;
    let result = runtime.block_on(async {
        let context = Context::new(connection, Output::new(output), Interrupt::listen()?);
        let cleans_up = command.handles_interrupt();
        tokio::select! {
            biased;
            () = context.interrupt.received(), if !cleans_up => Err(Exit::Interrupted.into()),
            result = Box::pin(command.run(&context)) => result,
        }
    });
    // A thread may still be blocked in a read of the standard input.
    runtime.shutdown_background();
    result
}
