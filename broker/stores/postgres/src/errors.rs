//! Classifies the errors of PostgreSQL, and adds the remedy.

use std::error::Error as _;
use tidemill_store_remote::adapter::CallError;
use tidemill_store_remote::dial::Dialer;
use tokio_postgres::Error;

/// The server that errors come from.
pub(crate) struct Origin {
    pub(crate) address: String,
    pub(crate) dialer: Dialer,
}

impl Origin {
    /// Omits the detail of a server error, which can contain stored data.
    fn describe(&self, error: &Error) -> String {
        let cause = match (error.as_db_error(), error.source()) {
            (Some(error), _) => error.message().to_owned(),
            (None, Some(source)) => source.to_string(),
            (None, None) => error.to_string(),
        };
        format!("PostgreSQL at {}: {cause}", self.address)
    }

    pub(crate) fn at_startup(&self, error: &Error) -> CallError {
        let remedy = match error.code().map(|code| code.code()) {
            Some("28P01") => {
                "correct the user or the password (postgres.passwordFile, the URL or the Secret)"
            }
            Some("28000") => "check the user, postgres.tls and pg_hba.conf",
            Some("3D000") => "create the database, or correct postgres.database",
            Some("42501") => "grant CONNECT on the database to the user",
            Some("42704" | "22023") => "use PostgreSQL 14 or later on Linux",
            Some("08P01") => "set postgres.address to the primary, not to a connection pooler",
            // The client library exposes the kind of these errors only as text.
            None if error.to_string() == "invalid configuration" => "set postgres.passwordFile",
            None if error.to_string() == "authentication error" => "use scram-sha-256 or cert in pg_hba.conf",
            _ => return self.in_call(error),
        };
        CallError::Unusable(format!("{}; {remedy}", self.describe(error)))
    }

    pub(crate) fn in_call(&self, error: &Error) -> CallError {
        if let Some(cause) = error.source().and_then(|source| source.downcast_ref()) {
            return self.dialer.failure(&self.address, cause);
        }
        let with = |remedy| format!("{}; {remedy}", self.describe(error));
        match error.code().map_or("", |code| code.code()) {
            // The last three mean that the schema, a table or a routine is missing.
            "TM001" | "3F000" | "42P01" | "42883" => CallError::Changed,
            "TM002" => CallError::Fenced,
            "53100" => CallError::Full(with("enlarge the volume of the database")),
            "53300" => CallError::Unknown(with("raise max_connections or the connection limit of the user")),
            "55P03" => CallError::Unknown(with("check the synchronous standbys and pg_locks")),
            "42501" => CallError::Unusable(with(
                "the user must own postgres.schema and its tables, or have CREATE on the database to create them",
            )),
            "42703" | "42P07" => {
                CallError::Unusable(with("set postgres.schema to a schema that only Tidemill uses"))
            }
            _ => CallError::Unknown(self.describe(error)),
        }
    }
}
