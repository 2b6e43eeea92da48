//! Converts the content of a file to text. The encoding is UTF-8, or UTF-16 with a byte order mark.

/// A line of a file is invalid, so the file cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {reason}")]
pub struct LineError {
    /// From 1.
    pub line: usize,
    /// It does not quote the line.
    pub reason: String,
}

/// Lines of the result end with `\n`, and invalid bytes become U+FFFD. Use it only for formats whose parser accepts
/// nothing but ASCII values, such as PEM.
#[must_use]
pub fn decode_lossy(bytes: &[u8]) -> String {
    let (text, ..) = encoding_rs::UTF_8.decode(bytes);
    // Concatenated files have byte order marks in the middle.
    text.replace('\u{FEFF}', "").replace("\r\n", "\n").replace('\r', "\n")
}

/// Decodes a file whose `#` comments can be in any encoding.
///
/// # Errors
///
/// [`LineError`] for the first other line that is not text.
pub fn decode(bytes: &[u8]) -> Result<String, LineError> {
    let text = decode_lossy(bytes);
    check(entries(&text)).map(|()| text)
}

/// Decodes a file without comments, such as a password, which can begin with `#`.
///
/// # Errors
///
/// [`LineError`] for the first line that is not text.
pub fn decode_strict(bytes: &[u8]) -> Result<String, LineError> {
    let text = decode_lossy(bytes);
    check((1..).zip(text.lines())).map(|()| text)
}

fn check<'a>(mut lines: impl Iterator<Item = (usize, &'a str)>) -> Result<(), LineError> {
    let invalid = lines.find(|(_, line)| line.contains([char::REPLACEMENT_CHARACTER, '\0']));
    invalid.map_or(Ok(()), |(line, _)| Err(LineError { line, reason: "invalid UTF-8".to_owned() }))
}

/// The lines that are neither blank nor comments, with their numbers, without the spaces around them.
pub fn entries(text: &str) -> impl Iterator<Item = (usize, &str)> {
    (1..).zip(text.lines().map(str::trim)).filter(|(_, line)| !line.is_empty() && !line.starts_with('#'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_bytes_are_accepted_only_in_a_comment() {
        let big_endian: Vec<_> = "\u{feff}#ä\r\n".encode_utf16().flat_map(u16::to_be_bytes).collect();
        assert_eq!(decode_strict(&big_endian).unwrap(), "#ä\n");
        assert!(decode(b"#p\xe4ss").is_ok());
        for invalid in [&b"#p\xe4ss"[..], b"\xff\xfea\0b", b"a\0b\0"] {
            assert_eq!(decode_strict(invalid).unwrap_err().line, 1);
        }
    }
}
