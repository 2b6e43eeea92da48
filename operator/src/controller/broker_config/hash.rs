//! The hash of the config file in the pod template. A different hash restarts the brokers, so it stays when only
//! live settings change.
//!
//! Operators up to commit d4fde9e omitted a packet or mailbox limit of exactly 1 MiB from the file and from its hash
//! (version 1). Version 2 includes these limits. A StatefulSet keeps a version 1 hash until its config or its image changes,
//! so that upgrading the operator restarts no broker. The limits still apply, because 1 MiB is the default of those images.

use super::config_document;
use k8s_openapi::api::apps::v1::StatefulSet;
use std::collections::BTreeMap;
use tidemill_contract::config::Config;
use xxhash_rust::xxh3::xxh3_128;

/// Annotation of the StatefulSet. It is not in the pod template, so adding it restarts no pod.
const ANNOTATION_VERSION: &str = "tidemill.dev/config-hash-version";
const LIMIT_OMITTED_BY_VERSION_1: u32 = 1 << 20;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigHash {
    /// The value of the annotation in the pod template.
    pub text: String,
    is_version_1: bool,
}

impl ConfigHash {
    /// `current` is the existing StatefulSet with the hash in its pod template, unless its image changes.
    pub(crate) fn new(config: &Config, current: Option<(&StatefulSet, &String)>) -> Self {
        let (text, version_1) = (config_hash(config), version_1_hash(config));
        let is_version_1 = version_1 != text
            && current.is_some_and(|(current, hash)| {
                !current.metadata.annotations.as_ref().is_some_and(|all| all.contains_key(ANNOTATION_VERSION))
                    && *hash == version_1
            });
        Self { text: if is_version_1 { version_1 } else { text }, is_version_1 }
    }

    pub(crate) fn is_version_1(&self) -> bool {
        self.is_version_1
    }

    /// The hash of a file that stays in use, and whose live settings may have changed since `text` was computed. A version 1
    /// hash is replaced when the image changes.
    pub(crate) fn keep(self, text: &str, config: &Config, keeps_image: bool) -> Self {
        if !keeps_image && text == version_1_hash(config) {
            self
        } else {
            Self { text: text.to_owned(), ..self }
        }
    }

    /// Another hash for the same config.
    pub(crate) fn next(&self) -> Self {
        Self { text: format!("{:032x}", xxh3_128(self.text.as_bytes())), is_version_1: false }
    }

    /// The annotations of the StatefulSet.
    pub(crate) fn annotations(&self) -> Option<BTreeMap<String, String>> {
        (!self.is_version_1).then(|| [(ANNOTATION_VERSION.to_owned(), "2".to_owned())].into())
    }
}

/// It does not depend on how YAML is printed.
pub(super) fn config_hash(config: &Config) -> String {
    format!("{:032x}", xxh3_128(config_document(config).to_string().as_bytes()))
}

fn version_1_hash(config: &Config) -> String {
    let mut config = config.clone();
    config.limits.omit_previous_defaults();
    for limit in [&mut config.limits.maximum_packet_bytes, &mut config.limits.mailbox_bytes] {
        limit.take_if(|bytes| *bytes == LIMIT_OMITTED_BY_VERSION_1);
    }
    config_hash(&config)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::controller::build::build;
    use crate::controller::dereference::Observed;
    use crate::controller::fixtures::{embedded_cluster, now, with};
    use crate::controller::plan::{plan, template_hash};
    use crate::controller::validate::validate;
    use serde_json::{Value, json};

    /// What d4fde9e computes for `embedded_cluster`, with or without limits of 1 MiB.
    const RELEASED_HASH: &str = "9250bbf6b7ea6588bb30b9fc93f058a6";

    /// The StatefulSet and the config file after one pass.
    fn reconcile(spec: &Value, current: Option<&StatefulSet>) -> (StatefulSet, String) {
        let cluster = validate(&with(embedded_cluster(), spec.clone())).unwrap();
        let observed = Observed { stateful_set: current.cloned(), ..Observed::default() };
        let objects = build(&cluster, &plan(&cluster, &observed, "old", now()), None);
        (objects.stateful_set, objects.config_map.data.unwrap().remove("broker.yaml").unwrap())
    }

    fn released() -> StatefulSet {
        let (mut stateful_set, _) = reconcile(&json!({}), None);
        stateful_set.metadata.annotations = None;
        assert_eq!(template_hash(&stateful_set).unwrap(), RELEASED_HASH);
        stateful_set
    }

    #[test]
    fn an_operator_upgrade_writes_an_explicit_previous_default_and_restarts_no_broker() {
        for (key, value) in [
            ("maximumPacketBytes", 1 << 20),
            ("mailboxBytes", 1 << 20),
            ("mailboxMessages", 1_000),
            ("retainedBytes", 256 << 20),
        ] {
            let spec = json!({"limits": {key: value}});

            let (first, file) = reconcile(&spec, Some(&released()));
            let (second, _) = reconcile(&spec, Some(&first));

            assert!(file.contains(&format!("{key}: {value}")), "{file}");
            assert_eq!([&first.spec, &second.spec], [&released().spec; 2]);
        }
    }

    #[test]
    fn setting_or_removing_a_limit_of_1_mib_restarts_the_brokers() {
        let limited = json!({"image": "new", "limits": {"maximumPacketBytes": 1 << 20}});
        let (mut current, _) = reconcile(&limited, Some(&released()));

        for spec in [json!({"image": "new"}), limited] {
            let (next, _) = reconcile(&spec, Some(&current));
            assert_ne!(template_hash(&next), template_hash(&current), "{spec}");
            current = next;
        }
    }
}
