//! Combines the listeners into one config. All listeners of a broker share one password file and one ACL file.

use super::Conversion;
use super::conf::Line;
use super::listener::{Draft, take_drafts};
use crate::ImportError;
use ring::rand::{SystemRandom, generate};
use serde_json::{Value, json};
use std::path::Path;

const SESSION_OWNERS: &str = "a client is rejected if its client ID has the session of another user; \
    use separate client IDs, or delete the session";
const DENIED_WILLS: &str = "a client is rejected if it may not publish its will; Mosquitto accepts the client \
    and drops the will. Add `topic write` or `pattern write` lines for will topics";

pub(super) fn convert(
    lines: &mut Vec<Line>,
    directory: &Path,
    into: &mut Conversion,
) -> Result<(), ImportError> {
    let mut kept: Vec<Draft> = Vec::new();
    for mut draft in take_drafts(lines, &mut into.notes)? {
        for file_of in [|draft: &Draft| draft.password_file.clone(), |draft: &Draft| draft.acl_file.clone()] {
            if let Some((own, shared)) = file_of(&draft).zip(kept.iter().find_map(file_of))
                && own.value != shared.value
            {
                draft.omit(&own, "an earlier listener uses another file; merge the files, and use ACL rules with `listeners`");
            }
        }
        into.notes.append(std::mem::take(&mut draft.notes));
        for (line, reason) in &draft.omissions {
            let address = &draft.listener.address;
            into.notes.add_major(line, format!("omitted with the whole listener {address}: {reason}"));
        }
        if !draft.omissions.is_empty() {
            continue;
        }
        if kept.iter().any(|other| other.listener.name == draft.listener.name) {
            draft.listener.name += &format!("-{}", kept.len() + 1);
        }
        if let Some((chain, tls)) = draft.chain.take().zip(draft.listener.tls.as_mut()) {
            tls.certificate_file = directory
                .join(format!("{}-chain.pem", draft.listener.name))
                .to_string_lossy()
                .as_ref()
                .into();
            into.files.push((tls.certificate_file.clone(), chain));
        }
        kept.push(draft);
    }
    into.settings["listeners"] = kept.iter().map(|draft| json!(draft.listener)).collect();
    if kept.is_empty() {
        into.lacks_listeners = true;
        // The default listeners would accept anonymous clients.
        into.settings["listeners"] =
            json!([{"name": "mqtt", "protocol": "mqtt", "address": "localhost:1883", "anonymous": false}]);
        let text = "# No listener was converted. Add users with `tidemill-broker passwd`.\n".to_owned();
        into.settings["auth"]["passwordFiles"] = json!([add_file(into, directory, "no-users", text)]);
    }
    share_files(&kept, directory, into);
    limit_connections(&kept, into)?;
    configure_admin(&kept, directory, into)
}

fn add_file(into: &mut Conversion, directory: &Path, name: &str, text: String) -> Value {
    into.files.push((directory.join(name), text));
    json!(directory.join(name).to_string_lossy())
}

fn share_files(drafts: &[Draft], directory: &Path, into: &mut Conversion) {
    if let Some(file) = drafts.iter().find_map(|draft| draft.password_file.as_ref()) {
        into.settings["auth"]["mosquitto"]["passwordFile"] = json!(file.value);
        into.notes.add(file, SESSION_OWNERS);
        for (index, draft) in drafts.iter().enumerate() {
            if draft.password_file.is_none() && !draft.has_certificate_users() {
                into.settings["listeners"][index]["ignoreCredentials"] = json!(true);
            }
        }
    }
    let Some(file) = drafts.iter().find_map(|draft| draft.acl_file.as_ref()) else { return };
    into.settings["auth"]["mosquitto"]["aclFile"] = json!(file.value);
    into.notes.add(file, DENIED_WILLS);
    let names: Vec<_> =
        drafts.iter().filter(|draft| draft.acl_file.is_none()).map(|draft| &draft.listener.name).collect();
    if !names.is_empty() {
        let text = format!(
            "# These listeners had no acl_file.\nrules:\n  - allow: all\n    listeners: {}\n",
            json!(names)
        );
        into.settings["acl"]["files"] = json!([add_file(into, directory, "listener-rules.yaml", text)]);
    }
}

fn limit_connections(drafts: &[Draft], into: &mut Conversion) -> Result<(), ImportError> {
    let (mut limited, mut sum) = (Vec::new(), 0_u64);
    for line in drafts.iter().filter_map(|draft| draft.connections.as_ref()) {
        sum = sum.saturating_add(line.count()?);
        limited.extend((line.count()? > 0).then_some(line));
    }
    let mut note = "omitted: limits.connections applies to all listeners, and another listener has no limit";
    if sum > 0 && limited.len() == drafts.len() {
        into.settings["limits"]["connections"] = json!(sum);
        note = "limits.connections is the sum for all listeners";
    }
    if drafts.len() > 1 {
        limited.into_iter().for_each(|line| into.notes.add(line, note));
    }
    Ok(())
}

/// Mosquitto has no admin API. Without a token, every local user could read the retained messages there.
fn configure_admin(drafts: &[Draft], directory: &Path, into: &mut Conversion) -> Result<(), ImportError> {
    let is_free =
        |port: &u16| drafts.iter().all(|draft| !draft.listener.address.ends_with(&format!(":{port}")));
    let port = (8080..u16::MAX).find(is_free).unwrap_or_default();
    into.settings["admin"]["address"] = json!(format!("127.0.0.1:{port}"));
    let is_open = |draft: &Draft| {
        draft.listener.anonymous == Some(true)
            && draft.acl_file.is_none()
            && !draft.listener.takes_certificates()
    };
    if !drafts.iter().any(is_open) {
        let failed = |_| {
            ImportError::Write(directory.to_owned(), std::io::Error::other("cannot generate a random token"))
        };
        let token: [u8; 32] = generate(&SystemRandom::new()).map_err(failed)?.expose();
        into.settings["admin"]["tokenFile"] = add_file(into, directory, "admin.token", hex::encode(token));
    }
    Ok(())
}
