//! The hash of the config file in the pod template. A different hash restarts the brokers, so it stays when only
//! live settings change.

use super::config_document;
use tidemill_contract::config::Config;
use xxhash_rust::xxh3::xxh3_128;

/// It does not depend on how YAML is printed.
pub(crate) fn config_hash(config: &Config) -> String {
    text_hash(&config_document(config).to_string())
}

pub(crate) fn text_hash(text: &str) -> String {
    format!("{:032x}", xxh3_128(text.as_bytes()))
}
