//! `credentials.xml` of HiveMQ's file extension. Its permissions only allow, so their order does not matter.

use crate::filter::{CLIENT_ID, Filter, USER_NAME};
use crate::input::Malformed;
use crate::translation::{Password, Translation, rule_named};
use roxmltree::{Document, Node};
use std::collections::BTreeMap;
use tidemill_contract::rules::{Action, Rule};

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
pub(crate) enum PasswordType {
    Hashed,
    Plain,
}

pub(crate) fn translate(
    text: &str,
    passwords: PasswordType,
    into: &mut Translation,
) -> Result<(), Malformed> {
    // The parser's own message may quote a part of a password.
    let document = Document::parse(text)
        .map_err(|error| Malformed::at_line(error.pos().row, "expected well-formed XML without a DOCTYPE"))?;
    let root = document.root_element();
    if !root.has_tag_name("file-rbac") || entries(root, "users", "user").next().is_none() {
        return Err(fault(root, "expected <file-rbac> with <users>"));
    }
    let mut members = BTreeMap::<_, Vec<_>>::new();
    for user in entries(root, "users", "user") {
        let name = required(user, "name")?;
        if name.contains(['+', '#']) {
            into.note(&format!("user {name:?}"), "skipped: HiveMQ rejects usernames that contain + or #");
            continue;
        }
        let password = children(user, "password").next().map(text_of);
        let password = password.map_or(Password::Missing, |text| password_of(text, passwords));
        into.add_user(&name, password, "for plain text use --password-type plain")?;
        for role in entries(user, "roles", "id") {
            members.entry(text_of(role).trim().to_owned()).or_default().push(name.clone());
        }
    }
    for role in entries(root, "roles", "role") {
        let id = required(role, "id")?;
        let Some(users) = members.remove(&id) else { continue };
        let rule = Rule { users, ..rule_named(format!("role {id}")) };
        for permission in entries(role, "permissions", "permission") {
            add_permission(permission, rule.clone(), into)?;
        }
    }
    for id in members.keys() {
        into.note(&format!("role {id}"), "the role is assigned to users but is not defined in the file");
    }
    Ok(())
}

fn password_of(text: String, passwords: PasswordType) -> Password {
    match (passwords, &text.trim().split(':').collect::<Vec<_>>()[..]) {
        (PasswordType::Plain, _) => Password::Plain(text),
        (PasswordType::Hashed, [salt, rounds, hash]) => {
            Password::Hashed(format!("$7${rounds}${salt}${hash}"))
        }
        (PasswordType::Hashed, _) => Password::Hashed(String::new()),
    }
}

fn add_permission(permission: Node<'_, '_>, mut rule: Rule, into: &mut Translation) -> Result<(), Malformed> {
    let topic = required(permission, "topic")?;
    let (mut action, mut limits_sharing) = (Action::All, false);
    for setting in permission.children().filter(Node::is_element) {
        match (setting.tag_name().name(), text_of(setting).trim().to_uppercase().as_str()) {
            ("topic", _)
            | ("activity" | "qos" | "retain" | "shared-subscription", "ALL")
            | ("shared-group", "#") => {}
            ("activity", "PUBLISH") => action = Action::Publish,
            ("activity", "SUBSCRIBE") => action = Action::Subscribe,
            ("retain", "RETAINED") => rule.retain = Some(true),
            ("retain", "NOT_RETAINED") => rule.retain = Some(false),
            ("qos", levels) => {
                let level = |word| {
                    (0..).zip(["ZERO", "ONE", "TWO"]).find_map(|(qos, name)| (name == word).then_some(qos))
                };
                let levels: Option<_> = levels.split('_').map(level).collect();
                rule.qos = levels.ok_or_else(|| fault(setting, "expected a QoS such as ONE or ZERO_ONE"))?;
            }
            ("shared-subscription" | "shared-group", _) => limits_sharing = true,
            (name, _) => return Err(fault(setting, &format!("unknown element or value in <{name}>"))),
        }
    }
    if limits_sharing && action != Action::Publish {
        let note = format!(
            "subscribing to {topic:?} is not allowed: rules do not distinguish shared subscriptions from \
             other subscriptions"
        );
        into.note(rule.name.as_deref().unwrap_or_default(), &note);
        if action == Action::Subscribe {
            return Ok(());
        }
        action = Action::Publish;
    }
    // With single braces it is plain text to HiveMQ, and must not become a placeholder.
    let filter = if topic.contains(USER_NAME) || topic.contains(CLIENT_ID) {
        Filter::plain(&topic)
    } else {
        Filter::template(&topic.replace("${{username}}", USER_NAME).replace("${{clientid}}", CLIENT_ID))
    };
    into.add_rule(Rule { allow: vec![action], ..rule }, &[filter]);
    Ok(())
}

fn children<'a>(node: Node<'a, 'a>, name: &'static str) -> impl Iterator<Item = Node<'a, 'a>> {
    node.children().filter(move |child| child.has_tag_name(name))
}

fn entries<'a>(
    node: Node<'a, 'a>,
    list: &'static str,
    entry: &'static str,
) -> impl Iterator<Item = Node<'a, 'a>> {
    children(node, list).flat_map(move |list| children(list, entry))
}

/// Comments may split the text of an element.
fn text_of(node: Node<'_, '_>) -> String {
    node.children().filter(Node::is_text).filter_map(|part| part.text()).collect()
}

fn required(node: Node<'_, '_>, name: &'static str) -> Result<String, Malformed> {
    let texts: Vec<_> = children(node, name).map(text_of).collect();
    match &texts[..] {
        [text] if !text.trim().is_empty() => Ok(text.trim().to_owned()),
        _ => Err(fault(node, &format!("<{}> must contain exactly one <{name}>", node.tag_name().name()))),
    }
}

fn fault(node: Node<'_, '_>, reason: &str) -> Malformed {
    Malformed::at_line(node.document().text_pos_at(node.range().start).row, reason)
}
