//! Lists the stored users together with the users of password files.

use crate::paging::Span;
use crate::{AdminState, extract};
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use std::ops::Bound;
use std::path::Path;
use std::sync::Arc;
use tidemill_auth::access::AccessControl;
use tidemill_auth::access::resources::is_of_operator;
use tidemill_auth::access::users::UserRecord;
use tidemill_diagnostics::documents::time;
use tidemill_diagnostics::documents::users::{User, UserPage, UserSource};
use tidemill_streams::http::Failure;

pub(super) async fn list(
    State(state): State<Arc<AdminState>>,
    span: Span,
) -> Result<Json<UserPage>, Failure> {
    let gate = state.gate();
    let after = span.after.as_deref().filter(|after| **after >= *span.prefix);
    let mut users =
        users_from(gate, after.map_or(Bound::Included(&*span.prefix), Bound::Excluded), span.limit)?;
    users.retain(|user| user.name.starts_with(&span.prefix));
    let next = span.end_page(&mut users, |user| &user.name);
    Ok(Json(UserPage { users, stored: gate.stored_users().map(|_| gate.user_table().count()), next }))
}

pub(super) async fn show(
    State(state): State<Arc<AdminState>>,
    extract::Path(name): extract::Path<String>,
) -> Result<Json<User>, Failure> {
    let user =
        users_from(state.gate(), Bound::Included(&name), 1)?.into_iter().find(|user| user.name == name);
    user.map(Json)
        .ok_or_else(|| Failure::new(StatusCode::NOT_FOUND, format!("the user {name:?} does not exist")))
}

/// The read-only user with this name.
pub(super) fn find_in_files(gate: &AccessControl, name: &str) -> Option<User> {
    gate.file_users(Bound::Included(name), 1, &|_| true)
        .into_iter()
        .find(|(found, _)| found == name)
        .map(of_file)
}

/// At least the first `limit` users, sorted by name.
fn users_from(gate: &AccessControl, start: Bound<&str>, limit: usize) -> Result<Vec<User>, Failure> {
    let mut users = Vec::new();
    if gate.stored_users().is_some() {
        for (name, user) in gate.user_table().list(start, limit).map_err(Failure::unavailable)? {
            let UserRecord { rules, change_ms, .. } = user.record();
            users.push(User {
                name,
                source: UserSource::Stored,
                file: None,
                rules,
                change_time: Some(time(change_ms)),
            });
        }
    }
    users.extend(gate.file_users(start, limit, &|_| true).into_iter().map(of_file));
    users.sort_by(|left, right| left.name.cmp(&right.name));
    Ok(users)
}

fn of_file((name, path): (String, &Path)) -> User {
    let file = (!is_of_operator(path)).then(|| path.display().to_string());
    let source = if file.is_some() { UserSource::File } else { UserSource::Resource };
    User { name, source, file, rules: None, change_time: None }
}
