//! Rewrites the certificate errors that rustls prints as Rust data structures.
//!
//! It works on text, because rustls does not export the inner error type, and HTTP clients pass on only the message.

use std::fmt::Display;

const OTHER: &str = "Other(OtherError(";
const SIGNATURE: &str = "UnsupportedSignatureAlgorithm";
const EXPLANATIONS: [(&str, &str); 4] = [
    (
        "UnsupportedCertVersion",
        "the certificate is not X.509 version 3; reissue it with a subjectAltName extension",
    ),
    (
        "CaUsedAsEndEntity",
        "the certificate is a CA certificate (CA:TRUE); use it to issue an end-entity certificate",
    ),
    ("EndEntityUsedAsCa", "an issuer in the chain is not a CA certificate; reissue it with CA:TRUE"),
    (
        "UnsupportedCriticalExtension",
        "the certificate has an unknown critical extension; reissue it without the extension",
    ),
];

/// The message of `error`, with each such structure replaced by words.
#[must_use]
pub fn readable(error: impl Display) -> String {
    let text = replace_structures(&error.to_string(), OTHER, explain);
    replace_structures(&text, SIGNATURE, |_| "unsupported signature algorithm".to_owned())
}

/// `describe` gets the identifier after `marker`.
fn replace_structures(mut rest: &str, marker: &str, describe: fn(&str) -> String) -> String {
    let mut text = String::new();
    while let Some((before, after)) = rest.split_once(marker) {
        rest = after.trim_start_matches(char::is_alphanumeric);
        text.extend([before, &describe(&after[..after.len() - rest.len()])]);
        let mut depth = marker.matches('(').count();
        if depth > 0 || rest.starts_with(" {") {
            let is_end = |letter| {
                let closes = matches!(letter, ')' | '}');
                depth = depth + usize::from(matches!(letter, '(' | '{')) - usize::from(closes);
                closes && depth == 0
            };
            rest = rest.split_once(is_end).map_or("", |(_, rest)| rest);
        }
    }
    text + rest
}

fn explain(name: &str) -> String {
    if let Some((_, explanation)) = EXPLANATIONS.iter().find(|(known, _)| *known == name) {
        return format!("{explanation} ({name})");
    }
    let mut words = String::new();
    for letter in name.chars() {
        words.extend((letter.is_uppercase() && !words.is_empty()).then_some(' '));
        words.push(letter.to_ascii_lowercase());
    }
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn structures_become_words_and_other_text_stays() {
        for (text, expected) in [
            ("(a: Other(OtherError(NameConstraintViolation))): b", "(a: name constraint violation): b"),
            ("Other(OtherError(OneTwo(X { y: 1 }))), Other(OtherError(Cut", "one two, cut"),
            (
                "UnsupportedSignatureAlgorithmContext { id: [6], all: [A(1)] }; b",
                "unsupported signature algorithm; b",
            ),
            ("UnsupportedSignatureAlgorithm (b)", "unsupported signature algorithm (b)"),
            ("invalid peer certificate: UnknownIssuer", "invalid peer certificate: UnknownIssuer"),
        ] {
            assert_eq!(readable(text), expected);
        }
    }
}
