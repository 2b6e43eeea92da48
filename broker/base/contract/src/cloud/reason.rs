//! The error of a cloud service as one line that logs and clients may see.

use crate::error_chain::with_causes;
use std::error::Error;

const CHARACTERS_MAX: usize = 400;

/// The error and its causes, without signatures and tokens.
#[must_use]
pub fn of(error: &(dyn Error + 'static)) -> String {
    shorten(&with_causes(error))
}

/// A URL may have a signature, and the document of a refusal may repeat the request with its token. Names of files and
/// durations go too, so that one cause has one text.
fn shorten(text: &str) -> String {
    // A parser quotes the unexpected value, which can contain credentials.
    let text = text.split(": invalid type").next().unwrap_or_default();
    let after_request = text.split_once("Error performing ").and_then(|(_, rest)| rest.split_once(" - "));
    let head =
        after_request.map_or(text, |(_, outcome)| outcome).split(['<', '\n']).next().unwrap_or_default();
    let between = |open, close| Some(text.split_once(open)?.1.split_once(close)?.0);
    let words = head.split_whitespace().filter_map(|word| word.split('?').next());
    let words: Vec<_> = words.chain(between("<Code>", "</Code>")).collect();
    let host = between("://", "/").filter(|host| after_request.is_some() && !host.contains(['@', '?', ' ']));
    let line = host.map(|host| format!("{host}: ")).unwrap_or_default() + &words.join(" ");
    line.chars().filter(|character| *character != '\u{feff}').take(CHARACTERS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_status_and_code_are_kept_but_no_signature_or_token() {
        let refusal = "Error performing GET https://store.example/a?sig=SECRET in 2ms - 403 Forbidden: \
                       <Error><Code>ExpiredToken</Code><Token-0>SECRET</Token-0></Error>";

        assert_eq!(shorten(refusal), "store.example: 403 Forbidden: ExpiredToken");
        assert_eq!(
            shorten("no https://store.example/a?sig=SECRET\n\tat Stack"),
            "no https://store.example/a"
        );
    }
}
