//! Reads the files of rules that the config names, and runs their tests.

use std::path::PathBuf;
use tidemill_access::policy::Policy;
use tidemill_access::rules::RuleSet;
use tidemill_access::{expectation, mosquitto, warnings};
use tidemill_contract::config::Config;
use tidemill_contract::yaml;
use tidemill_reload::{FileError, read_text};

pub fn paths(config: &Config) -> Vec<PathBuf> {
    config.acl.files.iter().chain(of_mosquitto(config)).cloned().collect()
}

/// All rules, if they pass their tests.
pub(super) fn load(config: &Config, former: Option<&Policy>) -> Result<Policy, FileError> {
    // It would refuse everything, and so empty the queues of sessions.
    if let Some(path) = former.and(of_mosquitto(config))
        && read_text(path)?.trim().is_empty()
    {
        return Err(FileError::new(
            path,
            "the file is empty; to remove all permissions, leave a comment in the file",
        ));
    }
    let policy = read(config)?;
    expectation::check_with_streams(&policy, &config.streams)
        .map_err(|unmet| FileError::new("ACL test failed", unmet))?;
    let is_unknown = |name: &&str| config.listeners.0.iter().all(|listener| listener.name != *name);
    if let Some(listener) = policy.files.iter().flat_map(RuleSet::listeners).find(is_unknown) {
        tracing::warn!(target: crate::LOG_TARGET, listener, "an ACL rule or test refers to an unknown listener");
    }
    Ok(policy)
}

/// # Errors
///
/// [`FileError`] if a file cannot be read, a rule is invalid or a test in `expect` fails.
pub fn read(config: &Config) -> Result<Policy, FileError> {
    let mut files = Vec::new();
    for path in &config.acl.files {
        let text = read_text(path)?;
        let is_of_mosquitto =
            text.lines().any(|line| line.starts_with("topic ") || line.starts_with("pattern "));
        let hint =
            if is_of_mosquitto { "; for a Mosquitto ACL file, use auth.mosquitto.aclFile" } else { "" };
        let file =
            yaml::parse_rules(&text).map_err(|fault| FileError::new(path, format_args!("{fault}{hint}")))?;
        files.push(
            RuleSet::compile(&file, &path.to_string_lossy()).map_err(|error| FileError::new(path, error))?,
        );
    }
    if let Some(path) = of_mosquitto(config) {
        let (text, file) = (read_text(path)?, &*path.to_string_lossy());
        files.push(mosquitto::parse(&text, file).map_err(|error| FileError::new(path, error))?);
        if let Some(line) = mosquitto::partial_levels(&text).next() {
            tracing::warn!(
                target: crate::LOG_TARGET,
                file,
                line,
                "%u or %c inside a topic level is substituted, as in Mosquitto 2.0 but not in 2.1"
            );
        }
    }
    let has_service = config.auth.http.as_ref().is_some_and(|http| http.rights.is_some());
    let policy =
        Policy { files, otherwise: config.acl.otherwise, has_service, has_events: config.client_events };
    for warning in
        warnings::of_rules(&policy).into_iter().chain(warnings::of_streams(&policy, &config.streams))
    {
        tracing::warn!(target: crate::LOG_TARGET, warning, "suspicious ACL");
    }
    Ok(policy)
}

fn of_mosquitto(config: &Config) -> Option<&PathBuf> {
    config.auth.mosquitto.as_ref()?.acl_file.as_ref()
}
