//! mosquitto's `dynamic-security.json`. Each client has its own order of roles, so there is one block of rules for all
//! clients that have the same.

use crate::filter::{Filter, replace_percent_levels};
use crate::input::{Malformed, parse_json};
use crate::translation::{Password, Translation, with_action};
use serde::Deserialize;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use tidemill_contract::rules::{Action, Rule};

const DEFAULTS: &str = "defaultACLAccess";
const UNSUBSCRIBE: &str = "UNSUBSCRIBE is always allowed; rules cannot deny it";

#[derive(Deserialize)]
#[serde(expecting = "an object with clients and roles")]
struct File {
    #[serde(default, rename = "defaultACLAccess")]
    defaults: Defaults,
    clients: Vec<Client>,
    #[serde(default)]
    groups: Vec<Group>,
    #[serde(default)]
    roles: Vec<Role>,
    #[serde(rename = "anonymousGroup")]
    anonymous_group: Option<String>,
}

#[derive(Deserialize, Default)]
#[serde(default, rename_all = "camelCase")]
struct Defaults {
    publish_client_send: bool,
    publish_client_receive: bool,
    subscribe: bool,
    unsubscribe: bool,
}

#[derive(Deserialize)]
struct Client {
    username: String,
    clientid: Option<String>,
    #[serde(default)]
    disabled: bool,
    encoded_password: Option<String>,
    password: Option<String>,
    salt: Option<String>,
    iterations: Option<u32>,
    #[serde(default)]
    roles: Vec<Link>,
}

#[derive(Deserialize)]
struct Group {
    groupname: String,
    #[serde(default)]
    clients: Vec<Link>,
    #[serde(default)]
    roles: Vec<Link>,
}

/// A role of a client or group, or a member of a group.
#[derive(Deserialize)]
struct Link {
    #[serde(rename = "rolename", alias = "username")]
    name: String,
    priority: Option<i64>,
}

#[derive(Deserialize)]
struct Role {
    rolename: String,
    allowwildcardsubs: Option<bool>,
    #[serde(default)]
    acls: Vec<Acl>,
}

#[derive(Deserialize)]
struct Acl {
    acltype: AclType,
    topic: String,
    #[serde(default)]
    priority: i64,
    #[serde(default)]
    allow: bool,
}

/// In a role, literals are tried before patterns whatever their priority.
#[derive(Deserialize, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[serde(rename_all = "camelCase")]
enum AclType {
    PublishClientSend,
    PublishClientReceive,
    SubscribeLiteral,
    SubscribePattern,
    UnsubscribeLiteral,
    UnsubscribePattern,
}

pub(crate) fn translate(text: &str, into: &mut Translation) -> Result<(), Malformed> {
    let mut file: File = parse_json(text)?;
    file.sort();
    let roles: BTreeMap<_, _> = file.roles.iter().map(|role| (role.rolename.as_str(), role)).collect();
    if roles.len() < file.roles.len() {
        return Err(Malformed::at("roles", "two roles have the same name"));
    }
    let mut roles_by_group = file.roles_by_group();
    let mut blocks = BTreeMap::<_, Vec<_>>::new();
    for client in &file.clients {
        let place = format!("user {:?}", client.username);
        if client.disabled {
            into.note(&place, "skipped: the user is disabled");
            continue;
        }
        into.add_user(&client.username, client.password(), "set a new password")?;
        if client.clientid.is_some() {
            into.note(
                "clientid",
                "users with a clientid can also log in with other client IDs, but then have no permissions",
            );
        }
        let inherited = roles_by_group.remove(client.username.as_str()).unwrap_or_default();
        let names: Vec<_> = names(&client.roles).chain(inherited).collect();
        blocks.entry((names, client.clientid.clone())).or_default().push(client.username.clone());
    }
    for ((names, client_id), users) in blocks {
        let who = Rule { users, client_ids: client_id.into_iter().collect(), ..Rule::default() };
        add_block(&who, &look_up(names, &roles, into), &file.defaults, into);
    }
    let anonymous = file.groups.iter().find(|group| Some(&group.groupname) == file.anonymous_group.as_ref());
    if anonymous.is_some() {
        into.note("anonymousGroup", "clients without a username can connect only with auth.anonymous: true");
    }
    let anonymous = look_up(anonymous.iter().flat_map(|group| names(&group.roles)).collect(), &roles, into);
    add_block(&Rule { anonymous: Some(true), ..Rule::default() }, &anonymous, &file.defaults, into);
    if !file.defaults.unsubscribe {
        into.note(DEFAULTS, UNSUBSCRIBE);
    }
    Ok(())
}

impl File {
    fn sort(&mut self) {
        let of_clients = self.clients.iter_mut().map(|client| &mut client.roles);
        for links in of_clients.chain(self.groups.iter_mut().map(|group| &mut group.roles)) {
            links.sort_by_key(|link| (link.rank(), link.name.clone()));
        }
        for role in &mut self.roles {
            role.acls.sort_by_key(|acl| (acl.acltype, Reverse(acl.priority)));
        }
    }

    /// For each user the roles that it has by its groups, in their order.
    fn roles_by_group(&self) -> BTreeMap<&str, Vec<&str>> {
        let members =
            self.groups.iter().flat_map(|group| group.clients.iter().map(move |member| (member, group)));
        let mut members: Vec<_> = members.collect();
        members.sort_by_key(|(member, group)| (member.rank(), &group.groupname));
        let mut roles = BTreeMap::<_, Vec<_>>::new();
        for (member, group) in members {
            roles.entry(member.name.as_str()).or_default().extend(names(&group.roles));
        }
        roles
    }
}

impl Link {
    fn rank(&self) -> Reverse<i64> {
        Reverse(self.priority.unwrap_or(-1))
    }
}

impl Client {
    fn password(&self) -> Password {
        let in_parts = self.password.as_ref().map(|hash| {
            format!("$7${}${}${hash}", self.iterations.unwrap_or(0), self.salt.as_deref().unwrap_or_default())
        });
        self.encoded_password.clone().or(in_parts).map_or(Password::Missing, Password::Hashed)
    }
}

fn names(links: &[Link]) -> impl Iterator<Item = &str> {
    links.iter().map(|link| link.name.as_str())
}

fn look_up<'a>(names: Vec<&str>, roles: &BTreeMap<&str, &'a Role>, into: &mut Translation) -> Vec<&'a Role> {
    let (mut seen, mut found) = (BTreeSet::new(), Vec::new());
    for name in names.into_iter().filter(|name| seen.insert(*name)) {
        match roles.get(name) {
            Some(role) => found.push(*role),
            None => into.note(
                &format!("role {name}"),
                "the role is assigned to users but is not defined in the file",
            ),
        }
    }
    found
}

/// The rules for `receive` and their default come before those for `subscribe`, which thus never decide a delivery.
fn add_block(who: &Rule, roles: &[&Role], defaults: &Defaults, into: &mut Translation) {
    for (action, is_default) in [
        (Action::Publish, defaults.publish_client_send),
        (Action::Receive, defaults.publish_client_receive),
        (Action::Subscribe, defaults.subscribe),
    ] {
        let rule = |place: &str, is_allowed| {
            with_action(Rule { name: Some(place.to_owned()), ..who.clone() }, is_allowed, action)
        };
        // A role that bans wildcards does so for all later roles, too.
        let mut bans_wildcards = false;
        for role in roles {
            let place = format!("role {}", role.rolename);
            bans_wildcards |= action == Action::Subscribe && role.allowwildcardsubs == Some(false);
            if role.acls.iter().any(|acl| acl.action().is_none() && !acl.allow) {
                into.note(&place, UNSUBSCRIBE);
            }
            for acl in role.acls.iter().filter(|acl| acl.action() == Some(action)) {
                let is_banned = bans_wildcards && acl.allow && acl.topic.contains(['+', '#']);
                let filter = if is_banned { banned(&acl.topic) } else { acl.filter(into) };
                into.add_rule(rule(&place, acl.allow), &[filter]);
            }
        }
        if is_default || action == Action::Receive {
            into.add_rule(
                rule(DEFAULTS, is_default),
                &[if bans_wildcards { banned("#") } else { Filter::All }],
            );
        }
    }
}

fn banned(topic: &str) -> Filter {
    Filter::Foreign { text: topic.to_owned(), reason: "rules have no equivalent of allowwildcardsubs" }
}

impl Acl {
    fn action(&self) -> Option<Action> {
        match self.acltype {
            AclType::PublishClientSend => Some(Action::Publish),
            AclType::PublishClientReceive => Some(Action::Receive),
            AclType::SubscribeLiteral | AclType::SubscribePattern => Some(Action::Subscribe),
            AclType::UnsubscribeLiteral | AclType::UnsubscribePattern => None,
        }
    }

    fn filter(&self, into: &mut Translation) -> Filter {
        if self.acltype == AclType::SubscribeLiteral {
            return Filter::literal(&self.topic);
        }
        if self.acltype == AclType::SubscribePattern && self.topic == "#" && !self.allow {
            return Filter::All;
        }
        if replace_percent_levels(&self.topic) != self.topic {
            into.note("%u and %c", "interpreted as username and client ID, as in Mosquitto 2.1");
        }
        Filter::pattern(&self.topic)
    }
}
