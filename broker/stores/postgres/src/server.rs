//! Checks the role, the settings and the standbys of a server. No check needs a privilege.

use crate::session::Session;
use std::time::SystemTime;
use tidemill_store_remote::adapter::{CallError, Inspection};

const QUERY: &str = "SELECT pg_is_in_recovery(),
    ARRAY(SELECT current_setting(name) FROM unnest($1::text[]) AS name),
    current_setting('synchronous_standby_names'),
    ARRAY(SELECT coalesce(application_name, '') FROM pg_stat_replication),
    split_part(current_setting('server_version'), ' ', 1),
    floor(date_part('epoch', clock_timestamp()) * 1000)::bigint,
    pg_postmaster_start_time()";

struct Setting {
    name: &'static str,
    expected: &'static str,
    /// The consequence of another value.
    risk: &'static str,
    is_required: bool,
}

const SETTINGS: [Setting; 4] = [
    Setting { name: "fsync", expected: "on", risk: "a power failure can lose messages", is_required: true },
    Setting {
        name: "default_transaction_read_only",
        expected: "off",
        risk: "writes fail",
        is_required: true,
    },
    Setting { name: "autovacuum", expected: "on", risk: "tables grow without limit", is_required: false },
    Setting { name: "track_counts", expected: "on", risk: "autovacuum does not run", is_required: false },
];

pub(crate) enum Role {
    /// The inspection has only the fields that describe the server.
    Primary {
        inspection: Box<Inspection>,
        started: SystemTime,
    },
    Standby,
}

pub(crate) fn standby(address: &str) -> CallError {
    CallError::Unusable(format!("PostgreSQL at {address} is a standby; set postgres.address to the primary"))
}

pub(crate) async fn check(session: &mut Session) -> Result<Role, CallError> {
    let row = session.query(QUERY, &[&SETTINGS.map(|setting| setting.name).as_slice()]).await?;
    if row.get(0)? {
        return Ok(Role::Standby);
    }
    let mut warnings = Vec::new();
    for (Setting { name, expected, risk, is_required }, value) in
        SETTINGS.into_iter().zip(row.list::<&str>(1)?)
    {
        if value != expected && !(name == "fsync" && session.trusts_server) {
            let alternative = if name == "fsync" {
                ", or postgres.durability: server if the storage of the service is durable"
            } else {
                ""
            };
            let text =
                format!("PostgreSQL has {name} = {value}, so {risk}; set {name} = {expected}{alternative}");
            if is_required {
                return Err(CallError::Unusable(text));
            }
            warnings.push(text);
        }
    }
    let standbys = Standbys::parse(row.get(2)?);
    standbys.require(session.min_replicas)?;
    let connected = row.list::<&str>(3)?.into_iter().filter(|name| standbys.includes(name)).count();
    if connected < usize::from(standbys.awaited) && !session.trusts_server {
        return Err(CallError::TooFewReplicas(format!(
            "PostgreSQL at {} has {connected} of {} required synchronous standbys; \
             start a standby that synchronous_standby_names lists",
            session.address(),
            standbys.awaited
        )));
    }
    let inspection = Box::new(Inspection {
        version: format!("PostgreSQL {}", row.get::<&str>(4)?),
        now_ms: row.number(5)?,
        replicas: Some(standbys.awaited),
        warnings,
        ..Inspection::default()
    });
    Ok(Role::Primary { inspection, started: row.get(6)? })
}

/// The value of `synchronous_standby_names`.
pub(crate) struct Standbys<'a> {
    /// The number of standbys that a commit waits for.
    awaited: u16,
    names: &'a str,
}

impl<'a> Standbys<'a> {
    /// The server has validated the syntax: `[ANY | FIRST] number (names)`, or only the names.
    pub(crate) fn parse(setting: &'a str) -> Self {
        let setting = setting.trim();
        match setting.strip_suffix(')').and_then(|rest| rest.split_once('(')) {
            Some((method, names)) => {
                let number = method.split_whitespace().next_back().and_then(|number| number.parse().ok());
                Self { awaited: number.unwrap_or(u16::MAX), names }
            }
            None => Self { awaited: u16::from(!setting.is_empty()), names: setting },
        }
    }

    fn includes(&self, application_name: &str) -> bool {
        let mut is_quoted = false;
        let names = self.names.split(|character| {
            is_quoted ^= character == '"';
            character == ',' && !is_quoted
        });
        names.map(str::trim).any(|name| {
            let name = name.strip_prefix('"').and_then(|name| name.strip_suffix('"')).unwrap_or(name);
            name == "*" || name.replace("\"\"", "\"").eq_ignore_ascii_case(application_name)
        })
    }

    pub(crate) fn require(&self, min_replicas: u16) -> Result<(), CallError> {
        let awaited = self.awaited;
        if awaited >= min_replicas {
            return Ok(());
        }
        Err(CallError::Unusable(format!(
            "PostgreSQL waits for {awaited} of {min_replicas} required standbys; set synchronous_standby_names to \
             'ANY {min_replicas} (...)', or set postgres.minReplicas to {awaited} to accept the lower durability"
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_form_of_synchronous_standby_names_is_parsed() {
        for (setting, awaited, name, is_included) in [
            ("", 0, "a", false),
            ("*", 1, "walreceiver", true),
            ("2", 1, "2", true),
            ("a, B", 1, "b", true),
            ("2(a,b)", 2, "c", false),
            (" first 3 ( a , b, c ) ", 3, "c", true),
            (r#"ANY 2 ("db-1","db-2")"#, 2, "db-2", true),
            (r#""ANY 2 (a)""#, 1, "a", false),
            (r#"ANY 1 ("a,""b")"#, 1, "a,\"b", true),
        ] {
            let standbys = Standbys::parse(setting);
            assert_eq!((standbys.awaited, standbys.includes(name)), (awaited, is_included), "{setting}");
        }
    }
}
