//! The LDAP operations of one login. An `Err` means that the server is unavailable or that the config is wrong.

use super::connection::Connection;
use super::response::Entry;
use ldap3::asn1::Tag;
use ldap3::{LdapResult, Scope, dn_escape, ldap_escape, parse_filter};
use tidemill_contract::config::Ldap;

pub(super) const SUCCESS: u32 = 0;
const SIZE_LIMIT_EXCEEDED: u32 = 4;
/// `noSuchObject` and `insufficientAccessRights`.
const UNREADABLE: [u32; 2] = [32, 50];
/// Bind results that concern one account: a wrong password, an invalid or unknown DN, or a locked account.
const ACCOUNT_ERRORS: [u32; 7] = [19, 32, 34, 48, 49, 50, 53];
const PROBE_USER: &str = "tidemill-health-check";

pub(super) enum Outcome {
    /// With the username as the directory spells it.
    User(String),
    /// The next source decides.
    Unknown(String),
    Rejected(String),
}

pub(super) struct Exchange<'a> {
    pub(super) ldap: Connection,
    pub(super) config: &'a Ldap,
    pub(super) bind_password: &'a str,
}

impl Exchange<'_> {
    /// Without a username and password, it only probes the server.
    pub(super) async fn run(mut self, login: Option<(&str, &str)>) -> Result<Outcome, String> {
        let outcome = match (login, &self.config.user_dn) {
            (Some((user, password)), Some(template)) => self.bind_then_read(template, user, password).await,
            (Some((user, password)), None) => self.search_then_bind(user, password).await,
            (None, Some(_)) => self.bind("", "").await.map(|_| self.not_found()),
            (None, None) => self.find(PROBE_USER).await.map(|_| self.not_found()),
        };
        // The connection closes in either case.
        let _ = self.ldap.unbind().await;
        outcome
    }

    async fn bind_then_read(
        &mut self,
        template: &str,
        user: &str,
        password: &str,
    ) -> Result<Outcome, String> {
        let dn = template.replace(Ldap::USERNAME, &dn_escape(user));
        // Servers return the same result for an unknown DN and for a wrong password.
        if let Some(rejection) = self.bind(&dn, password).await? {
            return Ok(Outcome::Unknown(rejection));
        }
        let entries = self.search(&dn, Scope::Base, user).await?;
        Ok(entries
            .first()
            .and_then(|entry| spelling(entry, user))
            .map_or_else(|| self.not_found(), Outcome::User))
    }

    async fn search_then_bind(&mut self, user: &str, password: &str) -> Result<Outcome, String> {
        match &self.find(user).await?[..] {
            [] => Ok(self.not_found()),
            [entry] => {
                let Some(name) = spelling(entry, user) else { return Ok(self.not_found()) };
                Ok(self.bind(&entry.dn, password).await?.map_or(Outcome::User(name), Outcome::Rejected))
            }
            _ => Ok(Outcome::Rejected(
                "several LDAP entries have the username; narrow baseDn or filter".to_owned(),
            )),
        }
    }

    async fn find(&mut self, user: &str) -> Result<Vec<Entry>, String> {
        if let Some(dn) = &self.config.bind_dn
            && let Some(rejection) = self.bind(dn, self.bind_password).await?
        {
            return Err(format!("{rejection}; check bindDn and bindPasswordFile"));
        }
        self.search(self.config.base_dn.as_deref().unwrap_or_default(), Scope::Subtree, user).await
    }

    /// Returns the reason if the server rejects the account.
    async fn bind(&mut self, dn: &str, password: &str) -> Result<Option<String>, String> {
        match self.ldap.bind(dn, password).await.map_err(|error| error.to_string())? {
            SUCCESS => Ok(None),
            code if ACCOUNT_ERRORS.contains(&code) => Ok(Some(failure("bind", code))),
            code => Err(failure("bind", code)),
        }
    }

    async fn search(&mut self, base: &str, scope: Scope, user: &str) -> Result<Vec<Entry>, String> {
        let Some(filter) = filter_for(self.config, user) else { return Ok(Vec::new()) };
        let search = self.ldap.search(base, scope, filter, self.config.attribute());
        let (code, entries) = search.await.map_err(|error| error.to_string())?;
        match code {
            SUCCESS => {}
            SIZE_LIMIT_EXCEEDED if entries.len() > 1 => {}
            code if scope == Scope::Base && UNREADABLE.contains(&code) => {}
            _ => return Err(failure("search", code) + "; check baseDn and the permissions of bindDn"),
        }
        Ok(entries)
    }

    fn not_found(&self) -> Outcome {
        Outcome::Unknown(format!(
            "no readable LDAP entry has the username as its {} and matches the filter",
            self.config.attribute()
        ))
    }
}

pub(super) fn filter_for(config: &Ldap, user: &str) -> Option<Tag> {
    let user = ldap_escape(user);
    let additional = config.filter.as_deref().unwrap_or_default().trim().replace(Ldap::USERNAME, &user);
    parse_filter(format!("(&({}={user}){additional})", config.attribute())).ok()
}

/// LDAP ignores case and extra spaces, but ACL rules do not. Without this, `EVE` would bypass a rule that denies `eve`.
fn spelling(entry: &Entry, user: &str) -> Option<String> {
    let folded = user.to_lowercase();
    let matching = entry.values.iter().filter(|name| name.to_lowercase() == folded);
    matching.max_by_key(|name| *name == user).cloned()
}

fn failure(operation: &str, rc: u32) -> String {
    // The text of a result begins with the code and its name.
    let result = LdapResult { rc, matched: String::new(), text: String::new(), refs: vec![], ctrls: vec![] };
    format!("the LDAP {operation} failed with {}", result.to_string().split(',').next().unwrap_or_default())
}
