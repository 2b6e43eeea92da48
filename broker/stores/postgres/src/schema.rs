//! Creates and inspects the schema.

use crate::server::{self, Role};
use crate::session::{Session, bigint};
use tidemill_store_remote::adapter::{CallError, Inspection, StoreRecord};

/// Creates the tables unless they exist, and all routines.
pub(crate) const INSTALL: &str = concat!(
    include_str!("sql/tables.sql"),
    include_str!("sql/store.sql"),
    include_str!("sql/logs.sql"),
    include_str!("sql/state.sql"),
    include_str!("sql/deletions.sql"),
);
const TABLES: &[&str] = &["store", "lanes", "logs", "heads", "batches", "groups", "state", "blocks"];
/// PostgreSQL truncates longer names, so two clusters could get the same schema.
const NAME_BYTES_MAX: usize = 63;

const OBJECTS: &str = "WITH own AS (SELECT oid FROM pg_namespace WHERE nspname = $1)
    SELECT (SELECT has_schema_privilege(oid, 'USAGE') FROM own),
        array_agg(relname::text),
        sum(pg_total_relation_size(oid))::bigint,
        (SELECT count(DISTINCT proname) FROM pg_proc WHERE proname = ANY ($3) AND pronamespace = (TABLE own)),
        bool_and(EXISTS (SELECT FROM pg_index WHERE indrelid = pg_class.oid AND indisprimary))
    FROM pg_class WHERE relname = ANY ($2) AND relnamespace = (TABLE own)";
const CONTENTS: &str = include_str!("sql/inspect.sql");

/// The name as an element of `search_path`.
pub(crate) fn quoted(name: &str) -> Result<String, CallError> {
    let is_reserved = name.starts_with("pg_") || name == "$user";
    if is_reserved || !(1..=NAME_BYTES_MAX).contains(&name.len()) || name.contains(char::is_control) {
        return Err(CallError::Unusable(format!(
            "the schema name {name:?} is reserved or invalid; \
             set postgres.schema to 1 to {NAME_BYTES_MAX} bytes that do not begin with pg_"
        )));
    }
    Ok(format!("\"{}\"", name.replace('"', "\"\"")))
}

fn routines() -> Vec<&'static str> {
    INSTALL
        .lines()
        .filter_map(|line| line.strip_prefix("CREATE OR REPLACE ")?.split([' ', '(']).nth(1))
        .collect()
}

/// Recreates missing routines, which contain no data. It writes no row.
pub(crate) async fn inspect(session: &mut Session, process: u64) -> Result<Inspection, CallError> {
    let Role::Primary { mut inspection, .. } = server::check(session).await? else {
        return Err(server::standby(session.address()));
    };
    let (schema, routines) = (session.schema.clone(), routines());
    let incomplete = |missing: &str| {
        CallError::Unusable(format!(
            "the PostgreSQL schema {schema} lacks {missing}; restore the schema from a backup, \
             wait for a running restore, or use an empty schema to start without the stored data"
        ))
    };
    let objects = session.query(OBJECTS, &[&schema, &TABLES, &routines]).await?;
    if objects.get::<Option<bool>>(0)? == Some(false) {
        return Err(CallError::Unusable(format!(
            "the user has no access to the PostgreSQL schema {schema}; the user must own postgres.schema and its tables"
        )));
    }
    let tables = objects.list::<&str>(1)?;
    // A broker creates all objects in one transaction. pg_restore creates the routines first and the keys last.
    let has_routines = objects.get::<i64>(3)? > 0;
    if let Some(missing) = TABLES.iter().find(|table| !tables.contains(table)) {
        return match tables.first() {
            _ if has_routines => Err(incomplete(&format!("the table {missing}"))),
            None => Ok(*inspection),
            Some(other) => Err(CallError::Unusable(format!(
                "the PostgreSQL schema {schema} has a table {other} but no routine of Tidemill; \
                 set postgres.schema to a schema that only Tidemill uses"
            ))),
        };
    }
    if !objects.get::<bool>(4)? {
        return Err(incomplete("primary keys"));
    }
    inspection.used_bytes = objects.get::<Option<i64>>(2)?.map(i64::cast_unsigned);

    let contents = session.query(CONTENTS, &[&bigint(process)]).await?;
    let has_rows: bool = contents.get(2)?;
    if !has_rows {
        return Ok(*inspection);
    }
    if let Some(table) = contents.get::<Option<&str>>(3)? {
        return Err(incomplete(&format!("rows in the table {table}")));
    }
    inspection.record = Some(StoreRecord { epoch: contents.number(0)?, document: contents.get(1)? });
    for (lane, number) in contents.list::<i64>(4)?.into_iter().zip(contents.list::<i64>(5)?) {
        if let Some(stored) = usize::try_from(lane).ok().and_then(|lane| inspection.lanes.get_mut(lane)) {
            *stored = number.cast_unsigned();
        }
    }
    if objects.get::<i64>(3)? < bigint(routines.len()) {
        tracing::info!(schema, "creating missing PostgreSQL routines");
        session.script(INSTALL).await?;
    }
    Ok(*inspection)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_that_postgresql_would_change_are_rejected() {
        for name in ["", "pg_temp", "$user", "a\tb", &"ä".repeat(32)] {
            assert!(matches!(quoted(name), Err(CallError::Unusable(_))), "{name}");
        }
        assert_eq!(quoted("A\"b").unwrap(), "\"A\"\"b\"");
    }
}
