//! One authenticated socket, and the translation of its errors.

use futures::FutureExt;
use futures::future::{BoxFuture, Either, select};
use redis::aio::{ConnectionLike, MultiplexedConnection};
use redis::{AsyncConnectionConfig, FromRedisValue, Pipeline, RedisConnectionInfo, RedisError, Value};
use std::error::Error;
use std::path::Path;
use std::sync::Arc;
use tidemill_store_remote::adapter::CallError;
use tidemill_store_remote::dial::{Dialer, read_secret};

/// The credentials of one config section.
#[derive(Clone, Copy)]
pub(crate) struct Login<'a> {
    pub(crate) section: &'static str,
    pub(crate) username: Option<&'a str>,
    pub(crate) username_file: Option<&'a Path>,
    pub(crate) password_file: Option<&'a Path>,
    /// The password of the URL. `password_file` has precedence.
    pub(crate) password: Option<&'a str>,
}

/// It never reconnects, because `WAIT` confirms only the writes of its own connection.
pub(crate) struct Link {
    pub(crate) address: String,
    section: &'static str,
    connection: MultiplexedConnection,
    /// Owns the socket. Requests poll it instead of a task, so dropping the link closes the socket.
    driver: BoxFuture<'static, ()>,
}

impl Link {
    pub(crate) async fn open(dialer: &Dialer, address: &str, login: Login<'_>) -> Result<Self, CallError> {
        let section = login.section;
        let read = |key: &str, file: Option<&Path>| {
            file.map(|file| read_secret(&format!("{section}.{key}"), file)).transpose()
        };
        let username = read("usernameFile", login.username_file)?.or(login.username.map(str::to_owned));
        let password = read("passwordFile", login.password_file)?.or(login.password.map(str::to_owned));
        let stream = dialer.connect(address).await?;
        let info = RedisConnectionInfo::default();
        let config = AsyncConnectionConfig::new().set_response_timeout(None);
        let (connection, driver) = MultiplexedConnection::new_with_config(&info, stream, config)
            .await
            .map_err(|error| handshake_failure(dialer, address, &error))?;
        let mut link =
            Self { address: address.to_owned(), section, connection, driver: driver.fuse().boxed() };
        if username.is_some() || password.is_some() {
            let [response] =
                link.send(redis::pipe().cmd("AUTH").arg(username).arg(password.unwrap_or_default())).await?;
            link.parse::<()>(response)?;
        }
        Ok(link)
    }

    /// Returns one response for each command. Errors of the server are among the responses.
    pub(crate) async fn send<const N: usize>(
        &mut self,
        pipeline: &Pipeline,
    ) -> Result<[Value; N], CallError> {
        let request = self.connection.req_packed_commands(pipeline, 0, pipeline.len());
        let responses = match select(request, &mut self.driver).await {
            Either::Left((responses, _)) => responses,
            Either::Right(((), request)) => request.await,
        };
        let failure =
            |error| CallError::Unknown(format!("the connection to {} failed: {error}", self.address));
        responses.map_err(failure)?.try_into().map_err(|_| self.unexpected())
    }

    pub(crate) fn parse<T: FromRedisValue>(&self, response: Value) -> Result<T, CallError> {
        if let Value::ServerError(error) = &response {
            return Err(rejection(
                self.section,
                &self.address,
                error.code(),
                error.details().unwrap_or_default(),
            ));
        }
        // The text of a parsing error contains the response, which can contain messages of clients.
        T::from_redis_value(response).map_err(|_| self.unexpected())
    }

    pub(crate) fn unexpected(&self) -> CallError {
        CallError::Unknown(format!("{} sent an unexpected response", self.address))
    }
}

/// The text after `code`, if the response is that error.
pub(crate) fn error_details<'a>(response: &'a Value, code: &str) -> Option<&'a str> {
    let Value::ServerError(error) = response else { return None };
    (error.code() == code).then(|| error.details().unwrap_or_default())
}

/// With TLS 1.3, the rejection of a client certificate arrives in place of the first response.
fn handshake_failure(dialer: &Dialer, address: &str, error: &RedisError) -> CallError {
    let source = error.source().and_then(|source| source.downcast_ref::<Arc<dyn Error + Send + Sync>>());
    let failure = source.and_then(|source| source.downcast_ref()).map(|error| dialer.failure(address, error));
    failure.filter(|failure| matches!(failure, CallError::Unusable(_))).unwrap_or_else(|| {
        CallError::Unknown(format!(
            "the handshake with {address} failed ({}); if this persists, check the port and valkey.tls",
            error.category()
        ))
    })
}

fn rejection(section: &str, address: &str, code: &str, details: &str) -> CallError {
    // The server appends the arguments of an unknown command, which can be a password, and the position in a script.
    let details = [", with args", " script: "]
        .iter()
        .fold(details, |text, suffix| text.rsplit_once(suffix).map_or(text, |(start, _)| start));
    let details: String = details.chars().take(120).collect();
    let unusable = |text: String| CallError::Unusable(format!("{address} {text}"));
    match code {
        "CHANGED" => CallError::Changed,
        "FENCED" => CallError::Fenced,
        "OOM" => CallError::Full(format!(
            "{address} has reached maxmemory; raise it, or see docs/stores/valkey.md#free-memory"
        )),
        "NOREPLICAS" => {
            CallError::TooFewReplicas(format!("{address} has fewer replicas than min-replicas-to-write"))
        }
        "NOAUTH" => unusable(format!("requires a password; set {section}.passwordFile")),
        "WRONGPASS" => unusable(format!(
            "rejected the username or password; check {section}.username and {section}.passwordFile, or the URL"
        )),
        "ERR" if details.contains("without any password configured") => {
            unusable(format!("has no password; set requirepass, or remove {section}.passwordFile"))
        }
        _ if code == "NOPERM" || details.starts_with("ACL failure") => {
            unusable(format!("denied access: {details}; grant the ACL permissions in docs/stores/valkey.md"))
        }
        "INCOMPLETE" => unusable(format!(
            "lacks the key {details} of the store; restore a backup, or delete all keys with this prefix"
        )),
        "ERR" if details.contains("DB index") || details.starts_with("SELECT") => {
            unusable(format!("rejected the database number of valkey.urlFile: {details}"))
        }
        "WRONGTYPE" => {
            unusable("has keys of another application with this prefix; change valkey.prefix".into())
        }
        "MISCONF" => unusable("cannot write to its disk; check its volume and its log".into()),
        "ERR"
            if details.starts_with("unknown command 'WAIT") || details.contains("appendonly is disabled") =>
        {
            unusable(format!("cannot confirm writes ({details}); change the server or valkey.durability"))
        }
        "ERR" if details.starts_with("unknown command") => {
            unusable(format!("reported {details}; check the addresses in {section}, or enable the command"))
        }
        _ => CallError::Unknown(format!("{address} responded with {code} {details}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_arguments_of_an_unknown_command_are_not_reported() {
        let error =
            rejection("valkey", "db:1", "ERR", "unknown command 'AUTH', with args beginning with: 'secret'");
        assert!(matches!(&error, CallError::Unusable(text) if !text.contains("secret")), "{error}");
    }

    #[test]
    fn transient_errors_are_retried() {
        for code in ["MOVED", "ASK", "TRYAGAIN", "CLUSTERDOWN", "READONLY", "LOADING", "BUSY", "UNBLOCKED"] {
            assert!(matches!(rejection("valkey", "db:1", code, ""), CallError::Unknown(_)), "{code}");
        }
    }
}
