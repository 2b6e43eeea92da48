//! Rejects a config that needs a Cargo feature which this build omits.

use tidemill_contract::config::{Config, Coordination};

/// An optional part of the broker. All are enabled by default.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Feature {
    Kafka,
    Kubernetes,
    Databases,
    Expressions,
}

/// A setting or a command needs a feature that this build omits.
#[derive(Debug, thiserror::Error)]
#[error(
    "{needed_by} needs the Cargo feature `{}`, which this build omits; build all features with \
     `cargo install --locked --path broker`, or pass the flags to `make run ARGS='...'`",
    feature.name()
)]
pub struct MissingFeature {
    feature: Feature,
    needed_by: String,
}

impl Feature {
    fn name(self) -> &'static str {
        match self {
            Self::Kafka => "kafka",
            Self::Kubernetes => "kubernetes",
            Self::Databases => "databases",
            Self::Expressions => "expressions",
        }
    }

    fn is_built(self) -> bool {
        match self {
            Self::Kafka => cfg!(feature = "kafka"),
            Self::Kubernetes => cfg!(feature = "kubernetes"),
            Self::Databases => cfg!(feature = "databases"),
            Self::Expressions => cfg!(feature = "expressions"),
        }
    }

    /// The error for a setting or a command that needs this feature.
    #[must_use]
    pub fn missing_for(self, needed_by: impl Into<String>) -> MissingFeature {
        MissingFeature { feature: self, needed_by: needed_by.into() }
    }
}

/// Code that is compiled without a feature relies on this check.
pub(crate) fn check(config: &Config) -> Result<(), MissingFeature> {
    let missing = requirements(config).into_iter().find(|(feature, _)| !feature.is_built());
    missing.map_or(Ok(()), |(feature, key)| Err(feature.missing_for(format!("the setting `{key}`"))))
}

/// The features that `config` needs, each with its config key.
fn requirements(config: &Config) -> Vec<(Feature, String)> {
    let mut needed = Vec::new();
    if config.coordination == Coordination::Kubernetes {
        needed.push((Feature::Kubernetes, "coordination: kubernetes".to_owned()));
    }
    if config.kafka.is_some() {
        needed.push((Feature::Kafka, "kafka".to_owned()));
    }
    if config.store().is_database() {
        needed.push((Feature::Databases, config.store().kind().to_owned()));
    }
    let bridges = config.bridges.iter().filter(|bridge| bridge.kafka.is_some());
    needed.extend(bridges.map(|bridge| (Feature::Kafka, format!("bridges[{}].kafka", bridge.name))));
    let bridges = config.bridges.iter().filter(|bridge| bridge.has_steps());
    needed.extend(bridges.map(|bridge| (Feature::Expressions, format!("bridges[{}]", bridge.name))));
    needed
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidemill_contract::yaml::parse_config;

    #[test]
    fn only_shared_stores_leases_kafka_bridges_and_expressions_need_a_feature() {
        for (text, expected) in [
            ("{}", None),
            (
                "bridges: [{name: b, out: [{filter: a, when: retain}]}]",
                Some((Feature::Expressions, "bridges[b]")),
            ),
            ("bridges: [{name: b, mqtt: {url: 'mqtt://localhost', clientId: c}}]", None),
            ("bridges: [{name: b, kafka: {}}]", Some((Feature::Kafka, "bridges[b].kafka"))),
            ("kafka: {bootstrapServers: localhost}", Some((Feature::Kafka, "kafka"))),
            ("valkey: {address: localhost}", Some((Feature::Databases, "valkey"))),
            ("coordination: kubernetes", Some((Feature::Kubernetes, "coordination: kubernetes"))),
        ] {
            let expected = Vec::from_iter(expected.map(|(feature, key)| (feature, key.to_owned())));
            assert_eq!(requirements(&parse_config(text).unwrap()), expected, "{text}");
        }
    }
}
