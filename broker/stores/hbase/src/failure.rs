//! Converts the errors of the HBase client to errors with a remedy.

use std::io::ErrorKind;
use tidemill_hbase::Error;
use tidemill_store_remote::adapter::CallError;
use tidemill_store_remote::dial::Dialer;

/// Texts in the exceptions that an administrator must resolve, with their remedies. The first match applies.
const REMEDIES: [(&str, &str); 8] = [
    (
        "Authentication is required",
        "Kerberos is not supported; use an HBase cluster with simple authentication",
    ),
    ("AccessDeniedException", "grant hbase.user the permissions RWC on the table or its namespace"),
    ("NamespaceNotFoundException", "create the namespace, or correct hbase.table"),
    ("NoSuchColumnFamilyException", "the table needs the column families h, l, s and x"),
    ("UnknownServiceException", "hbase.bootstrapServers must list servers of HBase 2.5 or later"),
    ("is greater than max allowed", "increase hbase.ipc.max.request.size on the region servers"),
    ("exceeds limit of", "set hbase.server.keyvalue.maxsize to at least 10485760 on the region servers"),
    ("region is read only", "remove READONLY from the table"),
];

pub(crate) type Result<T> = std::result::Result<T, Failure>;

#[derive(Debug)]
pub(crate) enum Failure {
    Client(Error),
    Call(CallError),
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self::Client(error)
    }
}

impl From<CallError> for Failure {
    fn from(error: CallError) -> Self {
        Self::Call(error)
    }
}

impl Failure {
    pub(crate) fn delayed() -> Self {
        CallError::Unknown("a later call has replaced this call".to_owned()).into()
    }

    pub(crate) fn corrupt(what: &str) -> Self {
        CallError::Unusable(format!(
            "the HBase table {what}; restore a snapshot, or set hbase.table to a new table"
        ))
        .into()
    }

    pub(crate) fn classify(self, dialer: &Dialer) -> CallError {
        let error = match self {
            Self::Call(error) => return error,
            Self::Client(error) => error,
        };
        let text = error.to_string();
        match error {
            Error::Connect(cause) => cause.downcast().map_or(CallError::Unknown(text), |error| *error),
            Error::Io { address, error } if error.kind() == ErrorKind::UnexpectedEof => {
                CallError::Unknown(format!(
                    "{address} closed the connection; if this persists, check hbase.bootstrapServers and hbase.tls"
                ))
            }
            Error::Io { address, error } => dialer.failure(&address, &error),
            Error::Protocol { .. } => CallError::Unusable(format!(
                "{text}; check hbase.tls, and that hbase.bootstrapServers lists RPC ports of HBase 2.5 or later"
            )),
            Error::Server { class, .. } if class == "SpaceLimitingException" => CallError::Full(text),
            Error::Server { .. } => match REMEDIES.iter().find(|(pattern, _)| text.contains(pattern)) {
                Some((_, remedy)) => CallError::Unusable(format!("{remedy} ({text})")),
                None => CallError::Unknown(text),
            },
            Error::Unavailable(_) => CallError::Unknown(text),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_permanent_exceptions_make_the_store_unusable() {
        let classify = |class: &str, message: &str| {
            let error = Error::Server { class: class.to_owned(), message: message.to_owned() };
            Failure::from(error).classify(&Dialer::new("hbase", None))
        };
        for (message, remedy) in
            [("Authentication is required", "Kerberos"), ("Insufficient permissions", "RWC")]
        {
            let error = classify("AccessDeniedException", message);
            assert!(matches!(&error, CallError::Unusable(text) if text.contains(remedy)), "{error:?}");
        }
        let oversized =
            classify("DoNotRetryIOException", "RPC data length of 9 is greater than max allowed 8");
        assert!(matches!(oversized, CallError::Unusable(text) if text.contains("max.request.size")));
        assert!(matches!(classify("RegionMovedException", ""), CallError::Unknown(_)));
        assert!(matches!(classify("SpaceLimitingException", ""), CallError::Full(_)));
    }
}
