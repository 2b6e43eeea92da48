//! One connection to a server. It has no task of its own, so dropping it closes the socket.

use crate::errors::Origin;
use crate::server::Standbys;
use futures::future::try_join;
use std::collections::HashMap;
use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::SystemTime;
use tidemill_contract::config::Postgres;
use tidemill_store_remote::adapter::CallError;
use tidemill_store_remote::dial::Stream;
use tokio::sync::watch;
use tokio_postgres::tls::NoTlsStream;
use tokio_postgres::types::{FromSql, ToSql, Type};
use tokio_postgres::{AsyncMessage, Client, Error, Row, Statement};

type Socket = tokio_postgres::Connection<Stream, NoTlsStream>;
type Parameters<'a> = &'a [&'a (dyn ToSql + Sync)];

pub(crate) struct Session {
    client: Client,
    driver: Driver,
    statements: HashMap<&'static str, Statement>,
    pub(crate) schema: String,
    pub(crate) min_replicas: u16,
    /// `postgres.durability` is `server`.
    pub(crate) trusts_server: bool,
    /// Changes when the adapter finds another primary. `None` until the role of this server is known.
    pub(crate) primary_started: Option<watch::Receiver<SystemTime>>,
}

impl Session {
    pub(crate) fn new(
        (client, socket): (Client, Socket),
        origin: Origin,
        schema: &str,
        config: &Postgres,
    ) -> Self {
        let driver = Driver { socket: Some(socket), origin, warning: None };
        Self {
            client,
            driver,
            statements: HashMap::new(),
            schema: schema.to_owned(),
            min_replicas: config.min_replicas(),
            trusts_server: config.trusts_server(),
            primary_started: None,
        }
    }

    pub(crate) fn address(&self) -> &str {
        &self.driver.origin.address
    }

    async fn prepared(&mut self, sql: &'static str) -> Result<Statement, CallError> {
        if let Some(statement) = self.statements.get(sql) {
            return Ok(statement.clone());
        }
        let statement = self.driver.run(self.client.prepare(sql)).await?;
        self.statements.insert(sql, statement.clone());
        Ok(statement)
    }

    /// Runs a script in one transaction, without confirmation. The script may replace procedures.
    pub(crate) async fn script(&mut self, sql: &str) -> Result<(), CallError> {
        self.statements.clear();
        self.driver.run(self.client.batch_execute(sql)).await
    }

    /// Reads settings without a named statement, which a pooler could lose.
    pub(crate) async fn settings(&mut self, names: &[&str]) -> Result<Vec<String>, CallError> {
        let sql = "SELECT ARRAY(SELECT current_setting(name) FROM unnest($1) AS name)";
        let mut rows = self.driver.run(self.client.query_typed(sql, &[(&names, Type::TEXT_ARRAY)])).await?;
        Response(rows.pop()).list(0)
    }

    /// Runs a statement without confirmation.
    pub(crate) async fn query(
        &mut self,
        sql: &'static str,
        parameters: Parameters<'_>,
    ) -> Result<Response, CallError> {
        let statement = self.prepared(sql).await?;
        let row = self.driver.run(self.client.query_opt(&statement, parameters)).await?;
        self.accept(row)
    }

    /// Runs a statement, and fails unless its commit has waited for the required standbys.
    pub(crate) async fn confirmed(
        &mut self,
        sql: &'static str,
        parameters: Parameters<'_>,
    ) -> Result<Response, CallError> {
        let statement = self.prepared(sql).await?;
        // Weakening this setting releases waiting commits without a warning. A backend reloads its settings only between
        // statements, so a second statement reads the setting in the same round trip.
        let setting = self.prepared("SELECT current_setting('synchronous_standby_names')").await?;
        let both =
            try_join(self.client.query_opt(&statement, parameters), self.client.query_opt(&setting, &[]));
        let (row, setting) = self.driver.run(both).await?;
        if let Some(warning) = &self.driver.warning {
            let address = self.address();
            return Err(CallError::Unknown(format!(
                "PostgreSQL at {address} did not confirm a write: {warning}"
            )));
        }
        Standbys::parse(Response(setting).get(0)?).require(self.min_replicas)?;
        self.accept(row)
    }

    /// A previous primary can have other records at offsets that the new primary has confirmed.
    fn accept(&self, row: Option<Row>) -> Result<Response, CallError> {
        if self.primary_started.as_ref().is_some_and(|started| started.borrow().has_changed()) {
            return Err(CallError::Unknown(format!(
                "PostgreSQL at {} is no longer the primary",
                self.address()
            )));
        }
        Ok(Response(row))
    }
}

struct Driver {
    /// `None` after the connection has closed.
    socket: Option<Socket>,
    origin: Origin,
    /// A warning during the last request.
    warning: Option<String>,
}

impl Driver {
    /// Performs I/O until `request` completes. A warning is always recorded before the response that follows it.
    async fn run<T>(&mut self, request: impl Future<Output = Result<T, Error>>) -> Result<T, CallError> {
        let mut request = pin!(request);
        let mut failure = None;
        self.warning = None;
        let result = poll_fn(|context| {
            while let Some(socket) = &mut self.socket {
                match socket.poll_message(context) {
                    Poll::Pending => break,
                    Poll::Ready(Some(Ok(AsyncMessage::Notice(notice)))) => {
                        self.warning = Some(notice.message().to_owned());
                    }
                    Poll::Ready(Some(Ok(_))) => {}
                    Poll::Ready(end) => (self.socket, failure) = (None, end.and_then(Result::err)),
                }
            }
            request.as_mut().poll(context)
        })
        .await;
        result.map_err(|error| self.origin.in_call(&failure.filter(|_| error.is_closed()).unwrap_or(error)))
    }
}

/// The only row of a result. A procedure without output parameters returns no row.
pub(crate) struct Response(Option<Row>);

impl Response {
    pub(crate) fn get<'a, T: FromSql<'a>>(&'a self, column: usize) -> Result<T, CallError> {
        self.0.as_ref().and_then(|row| row.try_get(column).ok()).ok_or_else(malformed)
    }

    pub(crate) fn number(&self, column: usize) -> Result<u64, CallError> {
        self.get(column).map(i64::cast_unsigned)
    }

    /// An array that was never assigned is NULL.
    pub(crate) fn list<'a, T: FromSql<'a>>(&'a self, column: usize) -> Result<Vec<T>, CallError> {
        self.get::<Option<Vec<T>>>(column).map(Option::unwrap_or_default)
    }
}

pub(crate) fn malformed() -> CallError {
    CallError::Unusable(
        "PostgreSQL returned an unexpected result; revert manual changes to the tables and routines in postgres.schema"
            .into(),
    )
}

/// All stored numbers fit. A larger limit saturates.
pub(crate) fn bigint(number: impl TryInto<i64>) -> i64 {
    number.try_into().unwrap_or(i64::MAX)
}
