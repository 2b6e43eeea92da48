//! Reads the files that an administrator provides, with a size limit. Errors do not include the path.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::FileTypeExt;
use std::path::Path;

/// The limit for configs, users, rules and imports. It is enough for two million users.
pub const LARGE: u64 = 256 << 20;
/// The limit for credentials and certificates.
pub const SMALL: u64 = 4 << 20;

/// Reads a regular file. Use it for files that are read repeatedly, because opening a pipe can block.
///
/// # Errors
///
/// The path is not a readable regular file, or the file is larger than `bytes_max`.
pub fn read(path: &Path, bytes_max: u64) -> io::Result<Vec<u8>> {
    let kind = fs::metadata(path)?.file_type();
    if !kind.is_file() && !kind.is_dir() {
        let found = if kind.is_fifo() { "pipe" } else { "device or socket" };
        return Err(io::Error::new(ErrorKind::InvalidInput, format!("it is a {found}; use a regular file")));
    }
    read_once(path, bytes_max)
}

/// Like [`read`], but also accepts a pipe or a device, such as `/dev/stdin`.
///
/// # Errors
///
/// The path is a directory or unreadable, or the input is larger than `bytes_max`.
pub fn read_once(path: &Path, bytes_max: u64) -> io::Result<Vec<u8>> {
    let file = File::open(path)?;
    let metadata = file.metadata()?;
    if metadata.is_dir() {
        return Err(io::Error::new(ErrorKind::IsADirectory, "it is a directory; use the path of a file"));
    }
    // A terminal provides little input, and a device such as /dev/zero never ends.
    let bytes_max = if metadata.file_type().is_char_device() { bytes_max.min(SMALL) } else { bytes_max };
    let (mut bytes, mut limited) = (Vec::new(), (&file).take(bytes_max));
    if metadata.len() <= bytes_max {
        bytes.try_reserve_exact(usize::try_from(metadata.len()).unwrap_or(0))?;
        limited.read_to_end(&mut bytes)?;
        if limited.limit() > 0 || (&file).read(&mut [0])? == 0 {
            return Ok(bytes);
        }
    }
    let limit = match bytes_max.trailing_zeros() {
        20.. => format!("{} MiB", bytes_max >> 20),
        10.. => format!("{} KiB", bytes_max >> 10),
        _ => format!("{bytes_max} bytes"),
    };
    Err(io::Error::new(
        ErrorKind::FileTooLarge,
        format!("it exceeds the size limit of {limit}; check the path"),
    ))
}
