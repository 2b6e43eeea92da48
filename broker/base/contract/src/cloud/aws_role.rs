//! Validates the environment variables from which the S3 client obtains the credentials of an IAM role.

use crate::input_file;
use std::collections::BTreeMap;
use std::path::Path;

const TOKEN_BYTES_MAX: u64 = 1 << 20;
const ACCESS_KEY: &str = "AWS_ACCESS_KEY_ID";
const WEB_IDENTITY: &str = "AWS_WEB_IDENTITY_TOKEN_FILE";
const TASK: &str = "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI";
const POD: &str = "AWS_CONTAINER_CREDENTIALS_FULL_URI";
const POD_TOKEN: &str = "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE";
/// The variables of each source of credentials. The client uses the first complete source.
const SOURCES: [&[&str]; 4] = [&[ACCESS_KEY], &[WEB_IDENTITY, "AWS_ROLE_ARN"], &[TASK], &[POD, POD_TOKEN]];

/// Returns a message if the client would skip the first configured source because a variable is missing.
#[must_use]
pub fn incomplete(settings: &BTreeMap<String, String>) -> Option<String> {
    let source = SOURCES.iter().find(|names| settings.contains_key(names[0]))?;
    let missing = source.iter().find(|name| !settings.contains_key(**name))?;
    Some(format!("{} requires {missing}; set both variables or neither", source[0]))
}

/// Checks the source that the client would use.
///
/// # Errors
///
/// If its URL or token is invalid. The client would panic.
pub fn check(settings: &BTreeMap<String, String>) -> Result<(), String> {
    let source = SOURCES.iter().find(|names| names.iter().all(|name| settings.contains_key(*name)));
    let (name, base) = match source.map(|names| names[0]) {
        Some(ACCESS_KEY) => return Ok(()),
        Some(WEB_IDENTITY) => ("AWS_ENDPOINT_URL_STS", ""),
        Some(TASK) => (TASK, "http://host"),
        Some(POD) => {
            check_token(&settings[POD_TOKEN])?;
            (POD, "")
        }
        _ => ("AWS_METADATA_ENDPOINT", ""),
    };
    if settings.get(name).is_some_and(|value| !is_http_url(&format!("{base}{value}"))) {
        return Err(format!("{name} is not a valid HTTP URL; correct or unset the variable"));
    }
    Ok(())
}

fn check_token(path: &str) -> Result<(), String> {
    let token = input_file::read(Path::new(path), TOKEN_BYTES_MAX);
    let token = token.map_err(|error| format!("cannot read the token file {path}: {error}"))?;
    if token.iter().any(u8::is_ascii_control) {
        return Err(format!("the token file {path} contains a newline or control character; remove it"));
    }
    Ok(())
}

/// `Url` alone accepts spaces and wrong numbers of slashes, which the S3 client does not.
fn is_http_url(text: &str) -> bool {
    let rest = text.strip_prefix("http://").or(text.strip_prefix("https://"));
    rest.is_some_and(|rest| !rest.starts_with('/'))
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._~:/?[]@!$&'()*+,;=%".contains(&byte))
        && url::Url::parse(text).is_ok()
}
