//! What brokers ask each other and what they report, as JSON. The names are part of the protocol between brokers.

use crate::paging::Span;
use serde::{Deserialize, Serialize};
use tidemill_core::attach::OwnerError;

/// A question to one broker. Each names the content of its [`Report`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Inquiry {
    /// A list of `SessionSummary`.
    Sessions(Span),
    /// The `Session` of a client id, if it has one.
    Session(String),
    /// Nothing. The host closes the connection of a client id with 0x98.
    Disconnect(String),
    /// Nothing. The owner ends the session of a client id, if it has one.
    EndSession(String),
    /// A list of `Group`.
    Groups(Span),
    /// The `Figures` that the broker published last, if any.
    Figures,
    /// A `Result<LossAccepted, AcceptLossError>`. The broker accepts the loss in all partitions that it owns.
    AcceptLosses,
    /// The answer to the query with this name.
    Query { name: String, body: serde_json::Value },
}

/// The answer to an inquiry. It travels as `Result<Report<T>, Failure>`.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Report<T> {
    /// The partition groups that the broker had before and after it looked.
    pub(crate) covers: Vec<u16>,
    pub(crate) content: T,
}

/// Why there is no report. The text follows the name of the broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Failure {
    #[error("is unreachable")]
    Unreachable,
    #[error("did not respond in time")]
    Late,
    #[error("is opening or handing over a partition group, or its message log or state store is unavailable")]
    NotServing,
    #[error("has too many results; retry with a lower limit")]
    TooLarge,
    #[error("and this broker use incompatible request or response formats")]
    Malformed,
}

impl From<OwnerError> for Failure {
    fn from(_: OwnerError) -> Self {
        Self::NotServing
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn documents_of_version_3_are_read() {
        let span = Span { prefix: "p".into(), after: None, limit: 2 };
        let inquiries = [
            (r#"{"sessions":{"prefix":"p","after":null,"limit":2}}"#, Inquiry::Sessions(span.clone())),
            (r#"{"session":"c"}"#, Inquiry::Session("c".into())),
            (r#"{"disconnect":"c"}"#, Inquiry::Disconnect("c".into())),
            (r#"{"endSession":"c"}"#, Inquiry::EndSession("c".into())),
            (r#"{"groups":{"prefix":"p","after":null,"limit":2}}"#, Inquiry::Groups(span)),
            (r#""figures""#, Inquiry::Figures),
        ];
        let read = |text| serde_json::from_str::<Result<Report<()>, Failure>>(text).unwrap();

        for (text, inquiry) in inquiries {
            assert_eq!(serde_json::from_str::<Inquiry>(text).unwrap(), inquiry);
        }
        assert_eq!(
            read(r#"{"Ok":{"covers":[3],"content":null}}"#),
            Ok(Report { covers: vec![3], content: () })
        );
        assert_eq!(read(r#"{"Err":"notServing"}"#), Err(Failure::NotServing));
    }
}
