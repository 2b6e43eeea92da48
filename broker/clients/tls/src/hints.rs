//! Hints about the usual causes of TLS errors.

use rustls::{AlertDescription, InvalidMessage};
use std::error::Error;
use std::io;
use tidemill_contract::tls_error::readable;

pub const UNKNOWN_CA: &str = "the remote side does not trust the CA that issued this broker's certificate, \
    or the chain is incomplete; append the intermediate CA certificates to certificateFile";

/// The text of `error`, followed by a hint if it is a TLS error with a known cause.
pub fn explained(error: &(dyn Error + 'static)) -> String {
    match tls_error(error).and_then(hint_for) {
        Some(hint) => format!("{error}: {hint}"),
        None => readable(error),
    }
}

/// Unwraps the I/O errors around a TLS error. `io::Error::source` would skip the wrapped error.
pub fn tls_error<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a rustls::Error> {
    match error.downcast_ref::<io::Error>() {
        Some(wrapper) => wrapper.get_ref().and_then(|inner| tls_error(inner)),
        None => error.downcast_ref::<rustls::Error>(),
    }
}

fn hint_for(error: &rustls::Error) -> Option<&'static str> {
    let hints = [
        (
            rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType),
            "the remote side is not using TLS",
        ),
        (rustls::Error::AlertReceived(AlertDescription::UnknownCA), UNKNOWN_CA),
        (
            rustls::Error::AlertReceived(AlertDescription::CertificateUnknown),
            "the remote side does not trust this broker's certificate; check that certificateFile includes the intermediate CA certificates",
        ),
        (
            rustls::Error::AlertReceived(AlertDescription::InternalError),
            "Mosquitto clients send this alert if the hostname does not match the certificate",
        ),
    ];
    hints.into_iter().find_map(|(known, hint)| (known == *error).then_some(hint))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tls_error_inside_io_errors_gets_its_hint() {
        let alert = rustls::Error::AlertReceived(AlertDescription::UnknownCA);
        let expected = format!("{alert}: {}", hint_for(&alert).unwrap());

        assert_eq!(explained(&io::Error::other(io::Error::other(alert))), expected);
        assert_eq!(explained(&io::Error::other("alert: UnknownCA")), "alert: UnknownCA");
    }
}
