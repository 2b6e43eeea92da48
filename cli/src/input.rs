//! Reads the text files that commands take.

use crate::error::{Error, Result};
use std::path::Path;
use tidemill_contract::input_file;

/// The path `-` is the standard input. `option` names the file in an error.
pub(crate) async fn read_text(option: &str, path: &Path) -> Result<String> {
    let file = if path == "-" { Path::new("/dev/stdin") } else { path }.to_owned();
    let bytes = tokio::task::spawn_blocking(move || input_file::read_once(&file, input_file::LARGE)).await;
    let bytes =
        bytes.unwrap_or_else(|error| Err(error.into())).map_err(|error| Error::file(option, path, error))?;
    tidemill_contract::text::decode(&bytes).map_err(|error| Error::file(option, path, error))
}
