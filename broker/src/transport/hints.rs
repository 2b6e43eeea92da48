//! The usual causes behind errors of TLS. They reach us inside of other errors, so they are known by their text.

const HINTS: [(&str, &str); 5] = [
    ("CaUsedAsEndEntity", "the certificate is that of an authority (CA:TRUE); issue one with it"),
    ("InvalidContentType", "the other side does not speak TLS"),
    ("alert: UnknownCA", "the other side does not trust the authority of this broker's certificate"),
    ("alert: CertificateUnknown", "the other side does not trust this broker's certificate"),
    (
        "alert: InternalError",
        "mosquitto's clients say so if the host that they call is not named in the certificate",
    ),
];

pub(crate) fn explained(error: &dyn std::fmt::Display) -> String {
    let text = error.to_string();
    match HINTS.iter().find(|(sign, _)| text.contains(sign)) {
        Some((_, hint)) => format!("{text}: {hint}"),
        None => text,
    }
}
