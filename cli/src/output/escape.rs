//! Makes text from clients safe for a terminal.

use std::fmt::Write;

/// Control characters, bidirectional controls, line separators and invisible characters.
/// The zero-width joiners are not included, because emoji and several scripts need them.
fn needs_escape(character: char) -> bool {
    character.is_control()
        || matches!(character, '\u{ad}' | '\u{61c}' | '\u{200b}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}'
            | '\u{2060}'..='\u{206f}' | '\u{feff}' | '\u{fff9}'..='\u{fffb}')
}

/// The escapes are those of `$'...'` in Bash and Zsh, and of JSON.
pub(crate) fn text(text: &str) -> String {
    let mut safe = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            '\n' | '\r' | '\t' => safe.extend(character.escape_default()),
            _ if needs_escape(character) => _ = write!(safe, "\\u{:04x}", u32::from(character)),
            _ => safe.push(character),
        }
    }
    safe
}

/// Keeps line feeds. Serialized JSON keeps its value.
pub(crate) fn lines(lines: &str) -> String {
    lines.split('\n').map(text).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONTROLS: &str = "a\x1b[2J\u{9b}\x7f\u{202e}\u{2066}\r\n温";

    #[test]
    fn controls_become_visible() {
        assert_eq!(text(CONTROLS), r"a\u001b[2J\u009b\u007f\u202e\u2066\r\n温");
    }

    #[test]
    fn json_keeps_its_value() {
        let value = serde_json::json!({CONTROLS: [CONTROLS, "\\\u{202e}"]});
        let safe = lines(&format!("{value:#}"));
        assert!(!safe.replace('\n', "").contains(needs_escape), "{safe:?}");
        assert_eq!(serde_json::from_str::<serde_json::Value>(&safe).unwrap(), value);
    }
}
