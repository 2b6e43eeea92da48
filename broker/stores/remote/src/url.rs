//! Parses the connection URLs of PostgreSQL and Valkey. No error contains a part of the URL.

use crate::adapter::CallError;
use crate::dial::read_secret;
use percent_encoding::percent_decode_str;
use std::path::Path;

/// The broker sets these itself, or does not need them because it verifies the server certificate.
const IGNORED: [&str; 5] =
    ["application_name", "channel_binding", "connect_timeout", "gssencmode", "target_session_attrs"];

/// The parts of a URL. It has no `Debug`, because of the password.
#[derive(Default)]
pub struct DatabaseUrl {
    /// `host:port`, or several separated by commas.
    pub address: String,
    pub username: Option<String>,
    pub password: Option<String>,
    /// A name for PostgreSQL, and a number for Valkey.
    pub database: Option<String>,
    pub requires_tls: bool,
}

impl DatabaseUrl {
    /// Reads `urlFile` of the config section `section`. Without a file, the result has only `address`.
    ///
    /// # Errors
    ///
    /// [`CallError::Unusable`] names the key and the cause.
    pub fn read(section: &str, file: Option<&Path>, address: &str) -> Result<Self, CallError> {
        let Some(file) = file else { return Ok(Self { address: address.to_owned(), ..Self::default() }) };
        let key = format!("{section}.urlFile");
        Self::parse(section, read_secret(&key, file)?.trim().trim_matches(['"', '\'']))
            .map_err(|reason| CallError::Unusable(format!("{key}: {} {reason}", file.display())))
    }

    fn parse(section: &str, text: &str) -> Result<Self, &'static str> {
        let (port, requires_tls, rest) = match (section, text.split_once("://")) {
            ("postgres", Some(("postgres" | "postgresql", rest))) => (5432, false, rest),
            ("postgres", _) => return Err("must start with postgres:// or postgresql://"),
            (_, Some(("redis" | "valkey", rest))) => (6379, false, rest),
            (_, Some(("rediss" | "valkeys", rest))) => (6379, true, rest),
            _ => return Err("must start with redis://, rediss://, valkey:// or valkeys://"),
        };
        let (login, rest) = rest.rsplit_once('@').unwrap_or(("", rest));
        if login.contains(['/', '?']) {
            return Err("has /, ? or @ in a password or parameter; write %2F, %3F or %40");
        }
        let (username, password) = login.split_once(':').unwrap_or((login, ""));
        let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (hosts, database) = rest.split_once('/').unwrap_or((rest, ""));
        let addresses: Option<Vec<_>> = hosts.split(',').map(|host| with_port(host, port)).collect();
        let mut url = Self {
            address: addresses.ok_or("has an invalid host or port")?.join(","),
            username: decode(username)?,
            password: decode(password)?,
            database: decode(database)?,
            requires_tls,
        };
        query.split_terminator('&').try_for_each(|parameter| url.set(parameter))?;
        if section != "postgres" && url.database.as_ref().is_some_and(|number| number.parse::<u16>().is_err())
        {
            return Err("has a path that is not a database number");
        }
        Ok(url)
    }

    fn set(&mut self, parameter: &str) -> Result<(), &'static str> {
        match parameter.split_once('=').unwrap_or((parameter, "")) {
            ("sslmode", "require" | "verify-ca" | "verify-full")
            | ("ssl", "true")
            | ("sslrootcert", "system") => self.requires_tls = true,
            ("sslmode", "disable") => {}
            ("sslmode", _) => return Err("must have the sslmode disable, require, verify-ca or verify-full"),
            ("sslrootcert" | "sslcert" | "sslkey", _) => {
                return Err("names a certificate file; use the keys of tls instead");
            }
            ("user", value) => self.username = decode(value)?,
            ("password", value) => self.password = decode(value)?,
            ("dbname" | "db", value) => self.database = decode(value)?,
            (name, _) if IGNORED.contains(&name) => {}
            _ => {
                return Err(
                    "has an unsupported parameter; remove all except sslmode, user, password and dbname",
                );
            }
        }
        Ok(())
    }
}

fn with_port(address: &str, default: u16) -> Option<String> {
    let (host, port) = match address.rsplit_once(':').filter(|_| !address.ends_with(']')) {
        Some((host, port)) => (host, port.parse().ok()?),
        None => (address, default),
    };
    let is_plain = host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.:[]".contains(&byte));
    (is_plain && !host.is_empty() && port > 0).then(|| format!("{host}:{port}"))
}

fn decode(text: &str) -> Result<Option<String>, &'static str> {
    let text = percent_decode_str(text)
        .decode_utf8()
        .map_err(|_| "has a percent-encoded value that is not UTF-8")?;
    Ok((!text.is_empty()).then(|| text.into_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parts(section: &str, text: &str) -> Result<String, &'static str> {
        let DatabaseUrl { address, username, password, database, requires_tls } =
            DatabaseUrl::parse(section, text)?;
        Ok(format!(
            "{address}|{}|{requires_tls}",
            [username, password, database].map(Option::unwrap_or_default).join("|")
        ))
    }

    #[test]
    fn the_urls_of_providers_are_parsed() {
        for (section, text, expected) in [
            (
                "postgres",
                "postgresql://u:p%2F+@h/d?sslmode=require&channel_binding=require",
                "h:5432|u|p/+|d|true",
            ),
            ("postgres", "postgres://a:1,[::1]/d?user=u", "a:1,[::1]:5432|u||d|false"),
            ("valkey", "rediss://:p@ss=@h:6380/2", "h:6380||p@ss=|2|true"),
            ("valkey", "redis://h", "h:6379||||false"),
        ] {
            assert_eq!(parts(section, text).as_deref(), Ok(expected));
        }
    }

    #[test]
    fn a_setting_is_never_ignored_silently() {
        for text in [
            "redis://h",
            "postgres://u:secret",
            "postgres://h?sslmode=prefer",
            "postgres://h?host=x",
            "postgres://h?password=a@b",
        ] {
            assert!(parts("postgres", text).is_err(), "{text}");
        }
    }
}
