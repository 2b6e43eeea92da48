//! The documents of `/v1/users`. They do not implement `Debug`, because some contain passwords.

use super::MissingBroker;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tidemill_contract::rules::Rule;

/// The maximum number of users in one import request.
pub const IMPORT_USERS_MAX: usize = 1_000;
/// The maximum number of passwords that one import request hashes.
pub const IMPORT_PASSWORDS_MAX: usize = 50;

/// A user with a password. The API never returns the hash.
#[serde_with::skip_serializing_none]
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct User {
    /// The username.
    pub name: String,
    pub source: UserSource,
    /// The path of the password file, if the source is `file`.
    pub file: Option<String>,
    /// The rules of a stored user. Absent if only the ACL of the broker applies.
    pub rules: Option<Vec<Rule>>,
    /// The time of the last change of a stored user (RFC 3339).
    pub change_time: Option<String>,
}

/// The place that defines a user.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum UserSource {
    /// The store. The API can change only these users.
    Stored,
    /// A password file.
    File,
    /// An `MqttUser`, or the default user of an `MqttCluster`.
    Resource,
}

/// A page of users.
#[serde_with::skip_serializing_none]
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct UserPage {
    /// Sorted by name.
    pub users: Vec<User>,
    /// The number of all stored users. Absent unless `auth.storedUsers` is set.
    pub stored: Option<usize>,
    /// The cursor of the next page. Absent on the last page.
    pub next: Option<String>,
}

/// A new stored user. Without `password` and `passwordHash`, the broker generates a password.
#[serde_with::skip_serializing_none]
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct NewUser {
    /// The username, at most 256 bytes.
    pub name: String,
    /// The password in clear text. The broker stores its Argon2id hash.
    pub password: Option<String>,
    /// A hash in any format that a password file accepts.
    pub password_hash: Option<String>,
    /// At most 64 rules, which precede the ACL files. If this field is set, an action without a matching rule is denied.
    pub rules: Option<Vec<Rule>>,
}

/// A change of a stored user. Absent fields keep their values.
#[serde_with::skip_serializing_none]
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct UserPatch {
    /// The new password in clear text.
    pub password: Option<String>,
    /// The hash of the new password.
    pub password_hash: Option<String>,
    /// Replaces the password with a generated one.
    #[serde(default)]
    pub generate_password: bool,
    /// Replaces all rules of the user.
    pub rules: Option<Vec<Rule>>,
    /// Removes the rules, so that only the ACL of the broker applies.
    #[serde(default)]
    pub remove_rules: bool,
}

/// The result of creating, changing or deleting a user.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct UserChange {
    /// The username.
    pub name: String,
    /// The generated password. It cannot be read again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password: Option<String>,
    /// The brokers that have not confirmed the change. They apply it when they reach the store.
    pub missing: Vec<MissingBroker>,
}

/// One batch of an import. If a user is invalid or conflicts, no user of the batch is stored.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct UserImport {
    /// At most 1,000 users. Each needs `passwordHash` or `password`, and at most 50 can have `password`.
    pub users: Vec<NewUser>,
    #[serde(default)]
    pub if_exists: IfExists,
}

/// The handling of a user that is already stored with another hash or other rules.
#[derive(Clone, Copy, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum IfExists {
    /// Reject the batch.
    #[default]
    Fail,
    /// Keep the stored user.
    Skip,
    /// Replace the password. Replace the rules if the import has rules.
    Replace,
}

/// The result of an import.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
pub struct UsersImported {
    /// The number of new users.
    pub created: u64,
    /// The number of existing users that were changed.
    pub replaced: u64,
    /// The number of existing users that were equal or skipped.
    pub unchanged: u64,
    /// The brokers that have not confirmed the change. They apply it when they reach the store.
    pub missing: Vec<MissingBroker>,
}
