//! Files and directories that other programs put into the data directory, such as `@eaDir` or `.DS_Store`.
//!
//! The message log ignores them. The state store would panic on some and delete others, so they are moved out of it.

use super::open::OpenStorageError;
use std::fs::{self, FileType};
use std::io;
use std::path::{Path, PathBuf};

/// In the data directory.
const FOREIGN_DIRECTORY: &str = "foreign";

/// The number and the extension of a file that has a name of the message log: 20 digits and an extension.
pub(super) fn numbered(path: &Path) -> Option<(u64, &str)> {
    let (digits, extension) = path.file_name()?.to_str()?.split_once('.')?;
    let is_own = digits.len() == 20 && is_number(digits) && !path.is_dir();
    Some((digits.parse().ok().filter(|_| is_own)?, extension))
}

/// Moves foreign entries from the directory of the state store to `foreign` beside it. Nothing is deleted.
pub(super) fn move_out_of_state(state: &Path) -> Result<(), OpenStorageError> {
    let found =
        find_in_state(state).map_err(|source| OpenStorageError::Io { path: state.to_owned(), source })?;
    for path in found {
        match move_out(&path, state) {
            Ok(to) => {
                tracing::warn!(from = %path.display(), to = %to.display(), "moved an unknown file out of the state store");
            }
            Err(error) => {
                let reason = format!(
                    "the file does not belong to the state store and cannot be moved ({error}); remove it"
                );
                return Err(OpenStorageError::State { path, reason });
            }
        }
    }
    Ok(())
}

/// fjall has `N.jnl`, and `vN`, `tables/N` and `blobs/N` in each `keyspaces/N`. Entries that it ignores are not returned.
fn find_in_state(state: &Path) -> io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for (path, name, kind) in entries(state)? {
        let is_journal = name.strip_suffix(".jnl").is_some_and(is_number) && !kind.is_dir();
        if is_journal && kind.is_symlink() {
            return Err(io::Error::other(format!("the journal {name} must not be a symbolic link")));
        }
        let is_rejected =
            name.to_ascii_lowercase().ends_with(".jnl") || name.contains(char::REPLACEMENT_CHARACTER);
        found.extend((is_rejected && !is_journal).then_some(path));
    }
    for (keyspace, name, _) in entries(&state.join("keyspaces"))? {
        if !is_number(&name) || !keyspace.is_dir() {
            found.push(keyspace);
            continue;
        }
        for (path, name, _) in entries(&keyspace)? {
            found.extend(name.strip_prefix('v').is_some_and(|rest| !is_number(rest)).then_some(path));
        }
        for (path, name, kind) in
            [entries(&keyspace.join("tables"))?, entries(&keyspace.join("blobs"))?].concat()
        {
            found.extend((!is_number(&name) || kind.is_dir()).then_some(path));
        }
    }
    Ok(found)
}

/// Empty if the directory does not exist.
fn entries(directory: &Path) -> io::Result<Vec<(PathBuf, String, FileType)>> {
    let describe = |entry: io::Result<fs::DirEntry>| {
        let entry = entry?;
        Ok((entry.path(), entry.file_name().to_string_lossy().into_owned(), entry.file_type()?))
    };
    match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        listing => listing?.map(describe).collect(),
    }
}

fn is_number(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_digit()) && text.parse::<u64>().is_ok()
}

/// The entry keeps its path below `foreign/N`, where `N` is the first number at which that path is free.
fn move_out(path: &Path, state: &Path) -> io::Result<PathBuf> {
    let relative = path.strip_prefix(state).expect("it was found in that directory");
    let foreign = state.with_file_name(FOREIGN_DIRECTORY);
    let mut places = (1..=u32::MAX).map(|number| foreign.join(number.to_string()).join(relative));
    let to = places.find(|place| place.symlink_metadata().is_err()).ok_or(io::ErrorKind::AlreadyExists)?;
    fs::create_dir_all(to.parent().expect("it is below a directory"))?;
    fs::rename(path, &to)?;
    Ok(to)
}
