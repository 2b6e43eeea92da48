//! All output. Results go to the standard output. Notes, progress and errors go to the standard error.

pub(crate) mod escape;
mod table;

use crate::args::as_invoked;
use crate::context::variable;
use crate::error::{Error, Exit, Result};
use indicatif::{ProgressBar, ProgressStyle};
use parking_lot::Mutex;
use serde::Serialize;
use std::io::{self, IsTerminal, Write};
use std::os::fd::AsFd;
pub(crate) use table::{Cell, Table, row};
use tokio::io::Interest;
use tokio::net::unix::pipe::Sender;

/// The progress line that the terminal shows.
static PROGRESS: Mutex<Option<ProgressBar>> = Mutex::new(None);

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Format {
    Table,
    Json,
}

pub(crate) struct Output {
    format: Format,
    colour: bool,
}

impl Output {
    pub(crate) fn new(format: Format) -> Self {
        Self { format, colour: has_colour(&io::stdout()) }
    }

    pub(crate) fn is_json(&self) -> bool {
        self.format == Format::Json
    }

    pub(crate) fn json(&self, value: &impl Serialize) -> Result<()> {
        self.text(&(serde_json::to_string_pretty(value)? + "\n"))
    }

    pub(crate) fn json_line(&self, value: &impl Serialize) -> Result<()> {
        self.line(serde_json::to_string(value)?)
    }

    /// Text that contains its own line feeds.
    pub(crate) fn text(&self, text: &str) -> Result<()> {
        write(escape::lines(text))
    }

    pub(crate) fn line(&self, line: impl Into<Cell>) -> Result<()> {
        write(line.into().render(self.colour) + "\n")
    }

    /// Exact bytes for a pipe or a file, and escaped text for a terminal.
    pub(crate) fn raw(&self, bytes: &[u8]) -> Result<()> {
        if io::stdout().is_terminal() { self.text(&String::from_utf8_lossy(bytes)) } else { write(bytes) }
    }

    /// Confirms a change.
    pub(crate) fn done(&self, message: String, document: &impl Serialize) -> Result<()> {
        if self.is_json() { self.json(document) } else { self.line(message) }
    }

    pub(crate) fn rows<const N: usize>(
        &self,
        table: &mut Table<N>,
        rows: impl IntoIterator<Item = [Cell; N]>,
    ) -> Result<()> {
        write(table.render(&Vec::from_iter(rows), self.colour))
    }

    pub(crate) fn table<const N: usize>(
        &self,
        headings: [&str; N],
        rows: impl IntoIterator<Item = [Cell; N]>,
    ) -> Result<()> {
        self.rows(&mut Table::new(headings), rows)
    }

    /// A table after an empty line. Prints nothing if there are no rows.
    pub(crate) fn section<const N: usize>(
        &self,
        headings: [&str; N],
        rows: impl IntoIterator<Item = [Cell; N]>,
    ) -> Result<()> {
        let mut rows = rows.into_iter().peekable();
        if rows.peek().is_some() {
            self.line("")?;
        }
        self.table(headings, rows)
    }

    pub(crate) fn fields<'a>(&self, fields: impl IntoIterator<Item = (&'a str, Cell)>) -> Result<()> {
        self.rows(&mut Table::without_headings(), fields.into_iter().map(table::field))
    }

    /// Clears a terminal. Elsewhere, an empty line separates the screens.
    pub(crate) fn new_screen(&self) -> Result<()> {
        write(if has_cursor(&io::stdout()) { "\x1b[H\x1b[J" } else { "\n" })
    }

    pub(crate) fn note(&self, note: &str) {
        write_error(&(escape::text(&as_invoked(note)) + "\n"));
    }

    pub(crate) fn warn(&self, warning: &str) {
        labelled(&Cell::from("warning:").warning(), warning);
    }

    pub(crate) fn progress(&self) -> Progress {
        Progress
    }

    /// Asks before an irreversible change, unless `--yes` was given.
    pub(crate) async fn confirm(&self, yes: bool, action: &str) -> Result<()> {
        if yes {
            return Ok(());
        }
        if !io::stdin().is_terminal() {
            return Err(
                Error::new(Exit::Usage, format!("confirmation is required to {action}")).remedy("Add --yes.")
            );
        }
        write_error(&format!("Do you want to {}? [y/N] ", escape::text(action)));
        match tokio::task::spawn_blocking(|| io::stdin().lines().next()).await {
            Ok(Some(Ok(answer))) if matches!(answer.trim().to_lowercase().as_str(), "y" | "yes") => Ok(()),
            _ => Err(Error::new(Exit::Failed, "cancelled; nothing was changed")),
        }
    }

    /// Cancels `work` when the reader of the pipe exits, even if `work` has nothing to write.
    pub(crate) async fn while_open(&self, work: impl Future<Output = Result<()>>) -> Result<()> {
        // The checked constructor would make the standard output non-blocking.
        let Ok(pipe) = io::stdout().as_fd().try_clone_to_owned().and_then(Sender::from_owned_fd_unchecked)
        else {
            return work.await;
        };
        tokio::select! {
            result = work => result,
            Ok(_) = pipe.ready(Interest::ERROR) => Err(Exit::ClosedPipe.into()),
        }
    }
}

/// A line on the terminal that disappears before any other output.
pub(crate) struct Progress;

impl Progress {
    pub(crate) fn set(&self, message: &str) {
        let style = || ProgressStyle::with_template("{wide_msg}").expect("the template is valid");
        let mut line = PROGRESS.lock();
        line.get_or_insert_with(|| ProgressBar::no_length().with_style(style()))
            .set_message(escape::text(message));
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        erase_progress();
    }
}

pub(crate) fn report(error: &Error) {
    if !error.message.is_empty() {
        labelled(&Cell::from("error:").bad(), &error.message);
    }
    if let Some(remedy) = &error.remedy {
        labelled(&Cell::from("hint:").bold(), &as_invoked(remedy));
    }
}

fn labelled(label: &Cell, message: &str) {
    write_error(&format!("{} {}\n", label.render(has_colour(&io::stderr())), escape::text(message)));
}

fn has_cursor(stream: &impl IsTerminal) -> bool {
    stream.is_terminal() && variable("TERM").is_none_or(|name| name != "dumb")
}

fn has_colour(stream: &impl IsTerminal) -> bool {
    has_cursor(stream) && variable("NO_COLOR").is_none()
}

fn erase_progress() {
    if let Some(line) = PROGRESS.lock().take() {
        line.finish_and_clear();
    }
}

fn write_error(text: &str) {
    erase_progress();
    let _ = io::stderr().write_all(text.as_bytes());
}

fn write(bytes: impl AsRef<[u8]>) -> Result<()> {
    erase_progress();
    let mut stdout = io::stdout().lock();
    match stdout.write_all(bytes.as_ref()).and_then(|()| stdout.flush()) {
        Ok(()) => Ok(()),
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Err(Exit::ClosedPipe.into()),
        Err(error) => Err(Error::new(Exit::Failed, format!("cannot write the output: {error}"))),
    }
}
