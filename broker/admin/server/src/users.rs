//! The routes of `/v1/users`. They validate a change and hash its password.

pub(super) mod cleanup;
mod list;
pub(super) mod shared_names;
pub(super) mod write;

use super::AdminState;
use super::audit::Audit;
use super::paging::ListQuery;
use super::route::{Parameter, Route};
use crate::extract::{Params, Path};
use axum::extract::{Request, State};
use axum::http::{Method, StatusCode};
use axum::{Extension, Json};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;
use std::collections::HashSet;
use std::sync::Arc;
use tidemill_access::hash::hash_generated;
use tidemill_access::stored_user;
use tidemill_auth::access::users::StoredUsers;
use tidemill_diagnostics::documents::users::{
    IMPORT_PASSWORDS_MAX, IMPORT_USERS_MAX, NewUser, User, UserChange, UserImport, UserPage, UserPatch,
    UsersImported,
};
use tidemill_metrics::shortened;
use tidemill_runtime::random::random_bytes;
use tidemill_streams::http::Failure;
use write::{Edit, Operation, WriteUsers};

const NO_RANDOM: &str = "the system random number generator failed";

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct DeleteOptions {
    /// Keeps the sessions. Any later login with this username can resume them.
    /// Required if the user has sessions, and tokens, LDAP, HTTP or certificates also provide usernames.
    keep_sessions: Option<bool>,
}

pub(super) fn routes() -> Vec<Route> {
    let (all, one) = ("/v1/users", "/v1/users/{*username}");
    let named = |route: Route| {
        route
            .parameter(Parameter::path::<String>("username", "The username."))
            .problem(404, "The user does not exist.")
    };
    let rules = json!([{"allow": ["publish"], "topics": ["devices/${username}/#"]}]);
    let reads = [
        Route::new(Method::GET, all, list::list, "listUsers", "List the users")
            .query::<ListQuery>()
            .json::<UserPage>(200, "A page of users."),
        named(Route::new(Method::GET, one, list::show, "getUser", "Get a user"))
            .json::<User>(200, "The user."),
    ];
    let changes = [
        Route::new(Method::POST, all, create, "createUser", "Create a stored user")
            .body::<NewUser>(json!({"name": "pump-7", "rules": rules}))
            .json::<UserChange>(201, "The user is stored."),
        named(Route::new(
            Method::PATCH,
            one,
            update,
            "updateUser",
            "Change the password or the rules of a user",
        ))
        .body::<UserPatch>(json!({"generatePassword": true}))
        .json::<UserChange>(200, "The change is stored."),
        named(Route::new(Method::DELETE, one, delete, "deleteUser", "Delete a stored user and its sessions"))
            .query::<DeleteOptions>()
            .json::<UserChange>(200, "The deletion is stored."),
        Route::new(Method::POST, "/v1/user-imports", import, "importUsers", "Import a batch of users")
            .body::<UserImport>(
                json!({"users": [{"name": "pump-8", "password": "example"}], "ifExists": "skip"}),
            )
            .json::<UsersImported>(200, "The users are stored."),
    ];
    let conflict = "The name is in use or read-only, the memory limit is reached, `keepSessions` is required, or stored users are disabled.";
    let routes = reads.into_iter().chain(changes.map(|route| route.problem(409, conflict)));
    let unavailable = "The store or a broker is unavailable. A change can still take effect later.";
    routes.map(|route| route.problem(400, "The request is invalid.").problem(503, unavailable)).collect()
}

async fn create(
    State(state): State<Arc<AdminState>>,
    Extension(audit): Extension<Audit>,
    request: Request,
) -> Result<(StatusCode, Json<UserChange>), Failure> {
    let user: NewUser = state.parts.streams.read(request).await?;
    audit.target(format_args!("user {:?}", shortened(&user.name)));
    let generates = user.password.is_none() && user.password_hash.is_none();
    Ok((StatusCode::CREATED, write_one(&state, Operation::Create, user, generates).await?))
}

async fn update(
    State(state): State<Arc<AdminState>>,
    Extension(audit): Extension<Audit>,
    Path(name): Path<String>,
    request: Request,
) -> Result<Json<UserChange>, Failure> {
    let UserPatch { password, password_hash, generate_password, rules, remove_rules } =
        state.parts.streams.read(request).await?;
    let has_password = password.is_some() || password_hash.is_some();
    if has_password && generate_password || rules.is_some() && remove_rules {
        return Err(Failure::invalid("generatePassword excludes a password, and removeRules excludes rules"));
    }
    audit.target(match (has_password || generate_password, rules.is_some() || remove_rules) {
        (true, true) => "password and rules",
        (true, false) => "password",
        (false, true) => "rules",
        (false, false) => {
            return Err(Failure::invalid(
                "expected password, passwordHash, generatePassword, rules or removeRules",
            ));
        }
    });
    let user = NewUser { name, password, password_hash, rules };
    write_one(&state, Operation::Update { remove_rules }, user, generate_password).await
}

async fn delete(
    State(state): State<Arc<AdminState>>,
    Path(name): Path<String>,
    Params(options): Params<DeleteOptions>,
) -> Result<Json<UserChange>, Failure> {
    let keeps = match options.keep_sessions {
        Some(keeps) => keeps,
        None => shared_names::keeps_by_default(&state, &name).await?,
    };
    let operation = if keeps { Operation::DeleteKeepingSessions } else { Operation::Delete };
    write_one(&state, operation, NewUser { name, ..NewUser::default() }, false).await
}

async fn import(
    State(state): State<Arc<AdminState>>,
    Extension(audit): Extension<Audit>,
    request: Request,
) -> Result<Json<UsersImported>, Failure> {
    let UserImport { users, if_exists } = state.parts.streams.read(request).await?;
    let [first, last] =
        [users.first(), users.last()].map(|user| user.map_or("", |user| shortened(&user.name)));
    audit.target(format_args!("{} users from {first:?} to {last:?}", users.len()));
    let passwords = users.iter().filter(|user| user.password.is_some()).count();
    if users.len() > IMPORT_USERS_MAX || passwords > IMPORT_PASSWORDS_MAX {
        return Err(Failure::invalid(format!(
            "users: expected at most {IMPORT_USERS_MAX}, and at most {IMPORT_PASSWORDS_MAX} with password; send more requests"
        )));
    }
    let (source, mut names, mut edits) = (enabled(&state)?, HashSet::new(), Vec::new());
    for (index, mut user) in users.into_iter().enumerate() {
        let invalid = |reason: &str| Failure::invalid(format!("users[{index}]: {reason}"));
        check(&user).map_err(|reason| invalid(&reason))?;
        if !names.insert(user.name.clone()) {
            return Err(invalid("the name occurs twice"));
        }
        // A new hash of the same password would differ in its salt, and disconnect the clients.
        if let Some(password) = &user.password
            && let Some(hash) = source.matching_hash(state.gate().user_table(), &user.name, password).await
        {
            (user.password, user.password_hash) = (None, Some(hash));
        }
        let edit = Some(hashed(source, user).await?).filter(|edit| edit.hash.is_some());
        edits.push(edit.ok_or_else(|| invalid("expected password or passwordHash"))?);
        tokio::task::coop::consume_budget().await;
    }
    WriteUsers { operation: Operation::Import(if_exists), edits }.send(&state).await.map(Json)
}

async fn write_one(
    state: &AdminState,
    operation: Operation,
    mut user: NewUser,
    generates: bool,
) -> Result<Json<UserChange>, Failure> {
    let (source, name, mut password) = (enabled(state)?, user.name.clone(), None);
    check(&user).map_err(Failure::invalid)?;
    if generates {
        let (secret, salt) =
            random_bytes().zip(random_bytes()).ok_or_else(|| Failure::unavailable(NO_RANDOM))?;
        let text = password.insert(format!("{:032x}", u128::from_le_bytes(secret)));
        user.password_hash = Some(hash_generated(text.as_bytes(), &salt));
    }
    let written = WriteUsers { operation, edits: vec![hashed(source, user).await?] }.send(state).await?;
    Ok(Json(UserChange { name, password, missing: written.missing }))
}

fn check(user: &NewUser) -> Result<(), String> {
    stored_user::check(
        &user.name,
        user.password.as_deref(),
        user.password_hash.as_deref(),
        user.rules.as_deref(),
    )
}

async fn hashed(source: &StoredUsers, user: NewUser) -> Result<Edit, Failure> {
    let hash = match user.password {
        Some(password) => Some(source.hash(password).await.ok_or_else(|| Failure::unavailable(NO_RANDOM))?),
        None => user.password_hash,
    };
    Ok(Edit { name: user.name, hash, rules: user.rules })
}

fn enabled(state: &AdminState) -> Result<&StoredUsers, Failure> {
    let detail =
        "stored users are disabled; set auth.storedUsers to true in the config or in the MqttCluster";
    state.gate().stored_users().ok_or_else(|| Failure::new(StatusCode::CONFLICT, detail))
}
