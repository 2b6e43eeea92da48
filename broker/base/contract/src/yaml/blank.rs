//! Rejects blank values of the keys that restrict access. A template with an unset variable produces such a value, and
//! YAML reads it as null, which would disable the restriction.

use super::Fault;
use super::scalars::{Scalar, visit};
use crate::units::has_unit;

/// Every key of these sections restricts access, except for sizes, durations and [`EXEMPT`].
const SECTIONS: [&str; 5] = ["acl", "admin", "auth", "listeners", "tenants"];
/// These keys restrict nothing, or `Config::check` requires them.
const EXEMPT: [&str; 10] = [
    "address",
    "body",
    "certificateFile",
    "connections",
    "headers",
    "keyFile",
    "library",
    "name",
    "order",
    "ticketKeyFile",
];
/// In any section, these keys protect a connection, or select the destination of messages.
const KEYS: [&str; 9] =
    ["allowed", "bootstrapServers", "caFile", "kafka", "sasl", "tenant", "tls", "tokenFile", "topicPrefix"];
/// An empty string is a valid claim, and the DN of the LDAP root.
const MAY_BE_EMPTY: [&str; 2] = ["baseDn", "claims"];

/// Without its expression, a route would send other data.
const EXPRESSIONS: [&str; 3] = ["each", "value", "when"];

pub(super) fn check(root: &str, yaml: &str) -> Result<(), Fault> {
    visit(root, yaml, |scalar| {
        let is_blank =
            scalar.text.is_none_or(|text| text.trim().is_empty() && !MAY_BE_EMPTY.contains(&scalar.key()));
        if (is_blank || scalar.has_tag)
            && scalar.keys().next() == Some("bridges")
            && EXPRESSIONS.contains(&scalar.key())
        {
            return Err("write an expression in quotes; YAML reads a leading ! as a tag".to_owned());
        }
        if is_blank && restricts_access(scalar) {
            return Err(
                "a key that restricts access must not be blank; set a value, or remove the key".to_owned()
            );
        }
        Ok(())
    })
}

fn restricts_access(scalar: &Scalar<'_>) -> bool {
    let (section, key) = (scalar.keys().next().unwrap_or_default(), scalar.key());
    KEYS.contains(&key) || SECTIONS.contains(&section) && !EXEMPT.contains(&key) && !has_unit(key)
}

#[cfg(test)]
mod tests {
    use crate::yaml::parse_config;

    const LISTENER: &str = "listeners:\n- name: a\n  protocol: wss\n  address: b\n";

    #[test]
    fn a_blank_restriction_is_rejected_and_null_is_accepted() {
        for (yaml, key) in [
            ("  tls:\n    caFile: @\n    keyFile: k", "listeners[0].tls.caFile"),
            ("  tls: {crlFile: @}", "listeners[0].tls.crlFile"),
            ("  anonymous: @ # ~", "listeners[0].anonymous"),
            ("auth:\n  mosquitto:\n    aclFile: @\r\n", "auth.mosquitto.aclFile"),
            ("auth: {http: {rights: @}}", "auth.http.rights"),
            ("auth: {jwt: @}", "auth.jwt"),
            ("auth: {ldap: {filter: @, url: u}}", "auth.ldap.filter"),
            ("acl: {<<: {otherwise: @}}", "acl.otherwise"),
            ("member: &a @\nadmin: {tokenFile: *a}", "admin.tokenFile"),
            ("kafka: {bootstrapServers: k, tls: @}", "kafka.tls"),
        ] {
            let with = |value| parse_config(&format!("{LISTENER}{}", yaml.replace('@', value)));
            for blank in ["", "''", "\" \""] {
                let fault = with(blank).expect_err(yaml);
                assert!(fault.message.starts_with(&format!("{key}: ")), "{yaml}: {fault}");
            }
            assert_eq!(with("null").expect(yaml), with("~").expect(yaml));
        }
    }

    #[test]
    fn an_expression_cannot_be_blank_or_lose_its_negation() {
        for text in ["", "!retain", "! retain", "!has(payload.t) && retain"] {
            let fault =
                parse_config(&format!("bridges:\n- name: b\n  out:\n  - filter: a\n    when: {text}"))
                    .unwrap_err();
            assert!(fault.message.contains("out[0].when: write an expression in quotes"), "{fault}");
        }
    }

    #[test]
    fn other_keys_can_be_blank() {
        parse_config("member:\nthreads:\nauth: {http: {cacheSecs: , login: {url: u, body: {tls: ''}}}}")
            .unwrap();
    }
}
