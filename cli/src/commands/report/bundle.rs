//! Writes the archive of a report. All content passes through the [`Redactor`].

use super::redact::Redactor;
use crate::error::{Error, Exit, Result};
use crate::output::{Progress, escape};
use flate2::Compression;
use flate2::write::GzEncoder;
use serde_json::{Value, json};
use std::fs::File;
use std::io::{self, IsTerminal, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

pub(super) struct Bundle {
    archive: tar::Builder<GzEncoder<Box<dyn Write>>>,
    directory: String,
    /// This file is deleted if the command fails or is interrupted.
    unfinished: Option<PathBuf>,
    redactor: Redactor,
    skipped: Vec<String>,
    progress: Progress,
}

impl Bundle {
    pub(super) fn create(path: &Path, directory: String, token: Option<&str>) -> Result<Self> {
        let unfinished = (path.as_os_str() != "-").then(|| path.to_owned());
        let target: Box<dyn Write> = if unfinished.is_some() {
            let file = File::options().write(true).create_new(true).mode(0o600).open(path);
            Box::new(file.map_err(|error| {
                Error::file("--file", path, error).remedy("Choose a new file in a writable directory.")
            })?)
        } else if io::stdout().is_terminal() {
            return Err(Error::new(Exit::Usage, "cannot write an archive to a terminal")
                .remedy("Redirect the output to a file."));
        } else {
            Box::new(io::stdout())
        };
        let archive = tar::Builder::new(GzEncoder::new(target, Compression::default()));
        Ok(Self {
            archive,
            directory,
            unfinished,
            redactor: Redactor::new(token),
            skipped: Vec::new(),
            progress: Progress,
        })
    }

    /// Records a failure instead of returning it, because a report is most useful during an outage.
    pub(super) fn or_skip<T>(&mut self, name: &str, result: Result<T>) -> Option<T> {
        result.map_err(|error| self.skipped.push(format!("{name}: {}", error.message))).ok()
    }

    /// Returns the original document, or null if it is unavailable.
    pub(super) async fn json(
        &mut self,
        name: &str,
        source: impl Future<Output = Result<Value>>,
    ) -> Result<Value> {
        self.progress.set(&format!("Collecting {name}"));
        let Some(document) = self.or_skip(name, source.await) else { return Ok(Value::Null) };
        self.append_json(name, document.clone())?;
        Ok(document)
    }

    pub(super) async fn text(
        &mut self,
        name: &str,
        source: impl Future<Output = Result<String>>,
    ) -> Result<()> {
        self.progress.set(&format!("Collecting {name}"));
        self.or_skip(name, source.await).map_or(Ok(()), |text| self.append(name, &self.redactor.text(&text)))
    }

    /// Returns the skipped parts with their causes.
    pub(super) fn finish(mut self) -> Result<Vec<String>> {
        self.append_json(
            "report.json",
            json!({"version": env!("VERSION_AND_COMMIT"), "skipped": self.skipped}),
        )?;
        self.archive.finish().map_err(write_failed)?;
        let encoder = self.archive.get_mut();
        encoder.try_finish().and_then(|()| encoder.get_mut().flush()).map_err(write_failed)?;
        self.unfinished = None;
        Ok(std::mem::take(&mut self.skipped))
    }

    fn append_json(&mut self, name: &str, mut document: Value) -> Result<()> {
        self.redactor.document(&mut document);
        self.append(name, &format!("{document:#}\n"))
    }

    fn append(&mut self, name: &str, content: &str) -> Result<()> {
        let (content, mut header) = (escape::lines(content), tar::Header::new_gnu());
        header.set_size(content.len() as u64);
        header.set_mode(0o600);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(jiff::Timestamp::now().as_second().unsigned_abs());
        self.archive
            .append_data(&mut header, format!("{}/{name}", self.directory), content.as_bytes())
            .map_err(write_failed)
    }
}

impl Drop for Bundle {
    fn drop(&mut self) {
        if let Some(path) = &self.unfinished {
            let _ = std::fs::remove_file(path);
        }
    }
}

fn write_failed(error: io::Error) -> Error {
    if error.kind() == io::ErrorKind::BrokenPipe {
        return Exit::ClosedPipe.into();
    }
    Error::new(Exit::Failed, format!("cannot write the report: {error}"))
        .remedy("Check the free space, or choose another --file.")
}
