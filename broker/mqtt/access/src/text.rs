//! Text files as editors save them.

/// A line of a file cannot be used, and with it the file.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {reason}")]
pub struct LineError {
    /// From 1.
    pub line: usize,
    pub reason: String,
}

/// Reads UTF-8, or UTF-16 with a byte order mark. Lines of the result end with `\n`. Comments may be in any encoding.
///
/// # Errors
///
/// [`LineError`] for the first other line that is not text.
pub fn decode(bytes: &[u8]) -> Result<String, LineError> {
    let wide = |rest: &[u8], unit: fn([u8; 2]) -> u16| {
        String::from_utf16_lossy(&rest.as_chunks().0.iter().copied().map(unit).collect::<Vec<_>>())
    };
    let text = match bytes {
        [0xFF, 0xFE, rest @ ..] => wide(rest, u16::from_le_bytes),
        [0xFE, 0xFF, rest @ ..] => wide(rest, u16::from_be_bytes),
        _ => String::from_utf8_lossy(bytes).into_owned(),
    };
    // Files that were joined have marks in the middle.
    let text = text.replace('\u{FEFF}', "").replace("\r\n", "\n").replace('\r', "\n");
    let broken = entries(&text).find(|(_, entry)| entry.contains([char::REPLACEMENT_CHARACTER, '\0']));
    match broken {
        Some((line, _)) => Err(LineError { line, reason: "invalid UTF-8".to_owned() }),
        None => Ok(text),
    }
}

/// The lines that are neither blank nor comments, with their numbers, without the spaces around them.
pub(crate) fn entries(text: &str) -> impl Iterator<Item = (usize, &str)> {
    (1..).zip(text.lines().map(str::trim)).filter(|(_, line)| !line.is_empty() && !line.starts_with('#'))
}
