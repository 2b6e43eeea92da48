//! The volumes with certificates, users, rules and the credentials of archives.

use crate::controller::broker_config::access::{
    ACCESS_DIRECTORY, CLUSTER_RULES, PASSWORDS, Source, TICKET_KEY, USER_RULES,
};
use crate::controller::broker_config::streams::{ARCHIVES_DIRECTORY, ARCHIVES_VOLUME};
use crate::controller::validate::ValidatedCluster;
use k8s_openapi::api::core::v1::{ConfigMapVolumeSource, KeyToPath, SecretVolumeSource, Volume};

pub(super) struct MountedVolume {
    pub(super) volume: Volume,
    pub(super) directory: String,
}

/// One volume for each object: a projected volume gets no updates at all while one of its objects is missing.
pub(super) fn build_file_volumes(cluster: &ValidatedCluster) -> Vec<MountedVolume> {
    let own_keys = [PASSWORDS, CLUSTER_RULES, USER_RULES, TICKET_KEY];
    let own = cluster.access_secret().map(|name| MountedVolume {
        volume: volume("access".to_owned(), Source::Secret(name), own_keys.into_iter()),
        directory: ACCESS_DIRECTORY.to_owned(),
    });
    let named = cluster.mounted_keys().into_iter().enumerate().map(|(index, (source, keys))| MountedVolume {
        volume: volume(format!("files-{index}"), source.clone(), keys.iter().map(String::as_str)),
        directory: source.directory(),
    });
    let archives = cluster.config.streams_file.is_some().then(|| {
        // It is made when the first stream has credentials.
        let secret = SecretVolumeSource {
            secret_name: Some(cluster.archives_secret()),
            items: None,
            default_mode: Some(0o440),
            optional: Some(true),
        };
        let volume = Volume { name: ARCHIVES_VOLUME.to_owned(), secret: Some(secret), ..Volume::default() };
        MountedVolume { volume, directory: ARCHIVES_DIRECTORY.to_owned() }
    });
    own.into_iter().chain(named).chain(archives).collect()
}

/// Only `keys` are mounted: the Secret of an authority also has its private key.
pub(super) fn volume<'a>(name: String, source: Source, keys: impl Iterator<Item = &'a str>) -> Volume {
    let items =
        Some(keys.map(|key| KeyToPath { key: key.to_owned(), path: key.to_owned(), mode: None }).collect());
    let default_mode = Some(0o440);
    let mut volume = Volume { name, ..Volume::default() };
    match source {
        Source::Secret(name) => {
            volume.secret =
                Some(SecretVolumeSource { secret_name: Some(name), items, default_mode, optional: None });
        }
        Source::ConfigMap(name) => {
            volume.config_map = Some(ConfigMapVolumeSource { name, items, default_mode, optional: None });
        }
    }
    volume
}
