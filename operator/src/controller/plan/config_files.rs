//! Decides which config file the pod template names, and which files the ConfigMap holds. Pure.
//!
//! A change of live settings rewrites the present file and leaves the template alone. Any other change gets a new file, so
//! that a container which restarts before its pod is replaced reads the config that it ran with.

use crate::controller::broker_config::hash::{config_hash, text_hash};
use crate::controller::broker_config::{CONFIG_DIRECTORY, config_yaml};
use crate::controller::dereference::Observed;
use crate::controller::membership::{MemberObservation, Membership};
use crate::controller::names::ANNOTATION_CONFIG;
use crate::controller::validate::ValidatedCluster;
use k8s_openapi::api::core::v1::{Container, PodSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use std::collections::BTreeMap;
use tidemill_contract::config::Config;
use tidemill_contract::yaml::parse_config;

/// The file of a new cluster. It always exists: while no pod names it, it is a copy of the template's file.
const FIRST_FILE: &str = "broker.yaml";

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigFiles {
    /// The file that the pod template names.
    pub name: String,
    /// All config files of the ConfigMap, by name.
    pub contents: BTreeMap<String, String>,
}

/// The config file and the config hash of a pod or of the pod template.
struct Reference<'a> {
    file: &'a str,
    hash: &'a String,
}

/// Returns the config hash of the pod template, and the files. `image` is the image of the template after this pass.
pub(super) fn plan_config(
    cluster: &ValidatedCluster,
    observed: &Observed,
    image: &str,
) -> (String, ConfigFiles) {
    let set = observed.stateful_set.as_ref();
    let template = set.and_then(|set| Some(&set.spec.as_ref()?.template));
    let of_template = template.and_then(|one| reference(one.metadata.as_ref()?, one.spec.as_ref()?));
    let keeps_image = template.and_then(|one| broker(one.spec.as_ref()?)?.image.as_deref()) == Some(image);
    let hash = config_hash(&cluster.config);
    // The files of pods are candidates too, so that reverting a change restarts no pod that still has the earlier file.
    let of_pods = observed.pods.iter().filter_map(|pod| reference(&pod.metadata, pod.spec.as_ref()?));
    let references: Vec<_> = of_template.into_iter().chain(of_pods).collect();

    let map = observed.access.config_maps.get(&cluster.config_map());
    let stored = |file: &str| map?.data.as_ref()?.get(file);
    let text = config_yaml(&cluster.config);
    let fits = |one: &&Reference<'_>| match compare(stored(one.file), &text) {
        Difference::None => true,
        // With a new image the file may have keys that the running brokers reject.
        Difference::LiveSettings => keeps_image,
        // With the same hash, the file was edited or deleted, and is restored.
        Difference::Other => *one.hash == hash,
    };
    let (name, hash) = match references.iter().find(fits) {
        Some(one) => (one.file.to_owned(), one.hash.clone()),
        None if references.is_empty() => (FIRST_FILE.to_owned(), hash),
        None => new_file(hash, &references),
    };

    let in_use = references.iter().filter_map(|one| Some((one.file.to_owned(), stored(one.file)?.clone())));
    let mut contents: BTreeMap<_, _> = in_use.collect();
    contents.entry(FIRST_FILE.to_owned()).or_insert_with(|| text.clone());
    contents.insert(name.clone(), text);
    (hash, ConfigFiles { name, contents })
}

/// The stored config that the pod template names. `None` if it is missing or cannot be parsed.
pub(crate) fn template_config(cluster: &ValidatedCluster, observed: &Observed) -> Option<Config> {
    let template = &observed.stateful_set.as_ref()?.spec.as_ref()?.template;
    let file = reference(template.metadata.as_ref()?, template.spec.as_ref()?)?.file;
    parse_config(observed.access.config_maps.get(&cluster.config_map())?.data.as_ref()?.get(file)?).ok()
}

enum Difference {
    None,
    LiveSettings,
    Other,
}

fn compare(stored: Option<&String>, wanted: &str) -> Difference {
    let Some(stored) = stored else { return Difference::Other };
    if stored == wanted {
        return Difference::None;
    }
    match (parse_config(stored), parse_config(wanted)) {
        (Ok(stored), Ok(wanted)) if stored == wanted => Difference::None,
        (Ok(stored), Ok(wanted)) if stored.restart_keys(&wanted).is_empty() => Difference::LiveSettings,
        _ => Difference::Other,
    }
}

/// A hash may be in use for other contents, because a rewritten file keeps its hash.
fn new_file(mut hash: String, references: &[Reference<'_>]) -> (String, String) {
    // Each round tries a new hash, and there are few references.
    while references.iter().any(|one| *one.hash == hash) {
        hash = text_hash(&hash);
    }
    (format!("broker-{hash}.yaml"), hash)
}

/// The members that announce other live settings than the spec has.
pub(crate) fn members_with_other_settings(cluster: &ValidatedCluster, observed: &Observed) -> Vec<String> {
    let wanted = cluster.config.live_hash();
    let mut members = running_members(cluster, observed);
    members.retain(|_, member| member.settings_hash.is_some_and(|hash| hash != wanted));
    members.into_keys().collect()
}

/// A broker that was killed and then removed by a scale-in still holds its Lease, but has no pod.
pub(crate) fn running_members(
    cluster: &ValidatedCluster,
    observed: &Observed,
) -> BTreeMap<String, MemberObservation> {
    let mut members = Membership::from_leases(&cluster.name, &observed.leases).members;
    members.retain(|name, member| {
        member.state.is_some() && observed.pods.iter().any(|pod| pod.metadata.name.as_ref() == Some(name))
    });
    members
}

fn reference<'a>(metadata: &'a ObjectMeta, pod: &'a PodSpec) -> Option<Reference<'a>> {
    let mut arguments = broker(pod)?.args.iter().flatten();
    let file = arguments.find_map(|argument| argument.strip_prefix(CONFIG_DIRECTORY)?.strip_prefix('/'))?;
    Some(Reference { file, hash: metadata.annotations.as_ref()?.get(ANNOTATION_CONFIG)? })
}

pub(crate) fn broker(pod: &PodSpec) -> Option<&Container> {
    pod.containers.iter().find(|container| container.name == "broker")
}

#[cfg(test)]
mod tests;
