//! How shared subscriptions distribute messages to their members.

use kube::KubeSchema;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;
use tidemill_contract::config::SharedStrategy;

/// Shared subscriptions.
#[skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, KubeSchema, Default)]
#[serde(rename_all = "camelCase")]
pub struct SharedSubscriptions {
    /// Strategy of the shared subscriptions that no entry of `groups` matches.
    pub strategy: Option<SharedStrategy>,
    /// Strategy overrides by ShareName, at most 64. The first matching entry applies. Default: none.
    // Their order matters, so an apply must replace the list as a whole and not merge it by name.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64))]
    #[x_kube(validation = Rule::new("self.all(one, self.exists_one(other, other.name == one.name))")
        .message("two entries of sharedSubscriptions.groups have the same name"))]
    pub groups: Vec<SharedGroup>,
}

/// The strategy of the shared subscriptions whose ShareName matches `name`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct SharedGroup {
    /// ShareName to match. `*` matches any number of characters. The entry is rejected if an earlier entry already
    /// matches all its names. Required.
    #[schemars(length(min = 1, max = 256))]
    #[x_kube(validation = Rule::new(r"!self.matches('[/+#\\x00]')").message("a ShareName must not contain /, +, # or NUL"))]
    pub name: String,
    /// Strategy of the matching shared subscriptions, with the same values as `sharedSubscriptions.strategy`.
    /// Required.
    pub strategy: SharedStrategy,
}
