use super::topics::{Query, Relation};
use super::*;
use crate::rules::RuleSet;
use std::cell::Cell;
use tidemill_contract::rules::RulesFile;

/// The sections that a login checks, the sections that a connection keeps, and the filters that a message checks.
fn work(shape: &str, count: u16) -> [usize; 3] {
    let rule = |number: u16| format!(r#"{{"allow": "all", {shape}}}"#).replace('N', &number.to_string());
    let rules = (0..count).map(|number| serde_json::from_str(&rule(number)).unwrap()).collect();
    let set = RuleSet::compile(&RulesFile { rules, expect: Vec::new() }, "f").unwrap();
    let (user, address) = (Some("site7-a".into()), "fd00:7::1".parse().ok());
    let client = Client { user, client_id: "c7".into(), address, ..Client::default() };
    let query = Query { topic: "t/c7/7", relation: Relation::Covers, before: usize::MAX, slashes: [0; 2] };
    let (sections, filters) = (Vec::from_iter(set.index().sections_of(&client)), Cell::new(0));
    for section in &sections {
        section.allow.first(query, &|_| {
            filters.set(filters.get() + 1);
            false
        });
    }
    [set.index().candidates(&client).len(), sections.len(), filters.get()]
}

#[test]
fn work_does_not_grow_with_unrelated_rules() {
    for shape in [
        r#""topics": "t/c7/N""#,
        r#""topics": "t/+/N/#""#,
        r#""topics": "t/${clientid}/N""#,
        r#""users": "site7-a", "topics": "t/c7/N""#,
        r#""users": ["site7-a", "uN"], "topics": "t/cN/#""#,
        r#""clientIds": "cN""#,
        r#""users": "site7-a", "clientIds": "cN""#,
        r#""users": "siteN-a", "clientIds": "c7""#,
        r#""userRegex": "^siteN-\\w+$""#,
        r#""userRegex": "^site7-\\w+$""#,
        r#""clientIdRegex": "^cN$""#,
        r#""addresses": "fd00:N::/32""#,
    ] {
        assert_eq!([work(shape, 100), work(shape, 2_000)], [[1; 3]; 2], "{shape}");
    }
}
