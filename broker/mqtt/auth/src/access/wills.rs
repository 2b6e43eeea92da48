//! Checks a will again when it is published, which can be on another broker and long after its connection.

use super::bans::Subject;
use super::{AccessControl, Decision, LoginEnd, publishing};
use bytestring::ByteString;
use std::net::{IpAddr, Ipv4Addr};
use tidemill_access::client::Client;
use tidemill_core::packet::Will;

impl AccessControl {
    /// Whether the current bans, users and rules allow a will. `session_user` applies if the will stores no user.
    #[must_use]
    pub fn allows_will(&self, client_id: &ByteString, session_user: Option<&str>, will: &Will) -> bool {
        let (author, request) = (will.author.as_deref(), publishing(will));
        let client = Client {
            user: author.and_then(|author| author.user.clone()),

            address: author
                .and_then(|author| author.address.parse().ok())
                .map(|ip: IpAddr| ip.to_canonical()),
            listener: author.map(|author| author.listener.clone()).unwrap_or_default(),
            ..self.tenants.client_of(client_id)
        };
        let user = client.user.as_deref().or(session_user);
        let ban =
            self.bans.find(Subject { client_id, user, address: client.address }).map(|_| LoginEnd::Banned);
        let removal = user
            .filter(|user| self.is_removed(user) || self.is_of_deleted_user(client_id, user))
            .map(|_| LoginEnd::UserRemoved);
        if let Some(end) = ban.or(removal) {
            self.record_denial(client_id, request, Some(&end.to_string()));
            return false;
        }
        let name = client.user.as_ref().filter(|_| self.stored_users().is_some());
        let stored = name.and_then(|name| Some(self.users.find(name).ok()??.grant(name)));
        let Some(author) = author.filter(|author| !author.skips_acl || stored.is_some()) else {
            return author.is_some() || !client.isolation.protects(request.topic);
        };
        let rights = self.policy_of(client.user.as_deref()).rights_of(&client, &stored.unwrap_or_default());
        let verdict = rights.decide(request);
        let is_allowed = if verdict.rule.is_none() && self.asks_rights() {
            !is_long_form(&author.address)
        } else {
            verdict.is_allowed
        };
        is_allowed || self.refuse(&client, request, verdict.rule) == Decision::Allow
    }
}

/// The form `x:x:x:x:x:x:d.d.d.d` of RFC 4291. In a stored will, it means that a rule has allowed the will instead of the
/// authorization service. Released brokers parse it as the same address, but would reject an additional flag.
pub(super) fn long_form(address: IpAddr) -> String {
    let address = match address {
        IpAddr::V4(address) => address.to_ipv6_mapped(),
        IpAddr::V6(address) => address,
    };
    let ([groups @ .., _, _], [.., a, b, c, d]) = (address.segments(), address.octets());
    format!("{}:{}", groups.map(|group| format!("{group:x}")).join(":"), Ipv4Addr::new(a, b, c, d))
}

fn is_long_form(address: &str) -> bool {
    address.contains('.') && address.matches(':').count() == 6
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_long_form_is_the_same_address_and_differs_from_the_usual_form() {
        for text in ["10.0.0.7", "::1", "::ffff:10.0.0.7", "2001:db8:1:2:3:4:5:6", "1:2:3:4:5::8"] {
            let address: IpAddr = text.parse().unwrap();
            let long = long_form(address);
            assert_eq!(long.parse::<IpAddr>().unwrap().to_canonical(), address.to_canonical());
            assert!(is_long_form(&long) && !is_long_form(&address.to_string()));
        }
    }
}
