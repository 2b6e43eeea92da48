//! Converts a mosquitto.conf. Each converter takes its options from the file, and the report lists the remaining ones.

mod bridge;
mod conf;
mod connection;
mod routes;

use crate::{ImportError, Malformed, output};
use std::path::{Path, PathBuf};
use tidemill_contract::bridges::Bridge;

/// The result of all converters.
#[derive(Default)]
struct Conversion {
    bridges: Vec<Bridge>,
    password_files: Vec<(PathBuf, String)>,
    notes: conf::Notes,
}

/// Writes the password files to `directory`, and returns the report.
pub(crate) fn import(file: &Path, hostname: Option<&str>, directory: &Path) -> Result<String, ImportError> {
    let mut conversion = Conversion::default();
    let mut lines = conf::read(file, &mut conversion.notes)?;
    let blocks = bridge::take_blocks(&mut lines)?;
    if blocks.is_empty() {
        let reason = Malformed::at("connection", "no such block; only bridges are converted");
        return Err(ImportError::Malformed(file.to_owned(), reason));
    }
    let directory = output::create_directory(directory)?;
    for block in blocks {
        bridge::convert(block, hostname, &directory, &mut conversion)?;
    }
    let Conversion { bridges, password_files, mut notes } = conversion;
    for line in &lines {
        notes.add(line, "omitted: only bridge options are converted");
    }
    output::write_bridges(&bridges, &password_files, &notes.in_file_order(), &directory)
}
