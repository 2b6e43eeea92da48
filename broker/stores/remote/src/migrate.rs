//! Migrates a store of an older storage format.
//!
//! All older data stays readable, so the migration is one write of the identity. Every release checks the format in the
//! identity before its first write. The new epoch also fails the calls of an older broker that is still running.

use crate::adapter::{CallError, Connection};
use crate::identity::Identity;
use crate::session::{SETUP_TIMEOUT, Session};
use tidemill_core::format::STORAGE_FORMAT;

/// Has no effect if another broker has replaced the identity of `epoch`, so the caller must inspect the store again.
pub(crate) async fn mark(
    session: &Session,
    connection: &mut dyn Connection,
    epoch: u64,
    mut identity: Identity,
) -> Result<(), CallError> {
    let previous = std::mem::replace(&mut identity.format, STORAGE_FORMAT);
    session.timed("replace", SETUP_TIMEOUT, connection.rewrite(epoch, &identity.to_record())).await?;
    tidemill_runtime::format::log_migration(previous);
    Ok(())
}
