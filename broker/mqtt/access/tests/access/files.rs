//! Password files, mosquitto's rights, and rules with their tests.

use crate::{client, may, policy};
use tidemill_access::client::Grant;
use tidemill_access::hash::{HashError, PasswordHash};
use tidemill_access::policy::{Act, Policy};
use tidemill_access::rules::RuleSet;
use tidemill_access::{expectation, mosquitto, password_file, warnings};
use tidemill_contract::text;

const PASSWORDS: &str = include_str!("passwords.txt");

#[test]
fn every_kind_of_hash_takes_its_password_and_no_other() {
    let users = password_file::parse(PASSWORDS).unwrap();

    assert_eq!(users.len(), 6);
    for (user, hash) in users {
        assert!(hash.verify(b"spring-tide") && !hash.verify(b"spring-tid"), "{user}");
    }
}

#[test]
fn a_hash_that_would_fit_anything_or_take_for_ever_is_refused() {
    let long = "A".repeat(43);
    for (hash, error) in [
        ("PBKDF2$sha512$1$AQID$".to_owned(), HashError::Damaged),
        (format!("$6$AQID${long}"), HashError::Damaged),
        (format!("PBKDF2$sha256$0$AQID${long}"), HashError::Damaged),
        (format!("$argon2id$v=19$m=4000000000,t=1,p=1${long}${long}"), HashError::TooCostly),
        (String::new(), HashError::Unknown),
    ] {
        assert_eq!(PasswordHash::parse(&hash), Err(error), "{hash}");
    }
}

#[test]
fn a_file_is_the_same_however_an_editor_has_saved_it() {
    let windows = format!("\u{FEFF}{}", PASSWORDS.replace('\n', " \r\n"));
    let wide = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for bytes in [windows.into_bytes(), wide, [b"# M\xfchle\r", PASSWORDS.trim().as_bytes()].concat()] {
        assert_eq!(password_file::parse(&text::decode(&bytes).unwrap()), password_file::parse(PASSWORDS));
    }
    assert_eq!(text::decode(b"\nM\xfchle:x").unwrap_err().line, 2);
}

#[test]
fn mosquittos_file_puts_own_lines_before_patterns_and_deny_first_in_both() {
    let file = "topic read public/#\npattern dev-%u/%c/#\npattern deny dev-%u/+/key\n\
                user pump 7\ntopic plant/#\ntopic deny plant/top secret\ntopic write dev-pump 7/own/key\n";
    let policy = Policy { files: vec![mosquitto::parse(file, "f").unwrap()], ..Policy::default() };
    let pump = Some("pump 7");
    for (user, client_id, topic, expected) in [
        (None, "c", "public/a", [false, true]),
        (pump, "c", "public/a", [false, false]),
        (pump, "c", "plant/a", [true, true]),
        (pump, "c", "plant/top secret", [false, false]),
        (pump, "c", "dev-pump 7/c/a", [true, true]),
        (pump, "c", "dev-pump 7/c/key", [false, false]),
        (pump, "own", "dev-pump 7/own/key", [true, false]),
        (pump, "+", "dev-pump 7/c/a", [false, false]),
        (None, "c", "dev-/c/a", [false, false]),
        (Some("%c"), "c", "dev-c/c/a", [false, false]),
    ] {
        let rights = policy.rights_of(&client(user, client_id), &Grant::default());
        assert_eq!(
            [Act::Publish, Act::Receive].map(|act| may(&rights, act, topic)),
            expected,
            "{user:?} {topic}"
        );
        assert!(may(&rights, Act::Subscribe, "#"));
    }
    assert!(mosquitto::partial_levels(file).eq([2, 3]));
}

#[test]
fn each_test_of_rules_holds_and_its_opposite_fails() {
    let rules = "rules:
- {deny: all, topics: ['plant/secret/#', 'plant/${clientid}/key']}
- {deny: subscribe, topics: eq plant/a/+}
- {allow: all, topics: ['plant/#', '${clientid}/#'], userRegex: ^pump}
- {allow: publish, topics: lab, addresses: 10.0.0.0/8, listeners: inner, qos: 2, retain: true}
- {allow: read, topics: eq news/+, anonymous: true, clientIdRegex: ^web}";
    for sentence in [
        "pump-7 may not read plant/secret/#",
        "pump 7 may read plant/b/#",
        "pump may not subscribe to plant/+/temp",
        "pump may not subscribe to plant/a/+",
        "pump may read plant/a/b",
        "pump as c may write c/x",
        "pump as c/x may not write c/x",
        "pump as + may not write c/x",
        "pump as $SYS may not read $SYS/x",
        "pump as a/b may not write plant/a/b/key",
        "u from 10.1.1.1 on inner may publish to lab",
        "u from 10.1.1.1 on outer may not publish lab",
        "u from 11.0.0.0 on inner may not publish lab",
        "pump may subscribe $share/g/plant/b/#",
        "pump may not read $share/g/plant/secret/#",
        "anonymous as web1 may read news/+",
        "anonymous as web1 may not subscribe news/a",
        "u as web1 may not read news/a",
    ] {
        let holds =
            |sentence: &str| expectation::check(&policy(&format!("{rules}\nexpect: '{sentence}'"))).is_ok();
        let opposite = sentence.replace(" may ", " may not ").replace("not not ", "");
        assert!(holds(sentence) && !holds(&opposite), "{sentence}");
    }
}

#[test]
fn the_rules_in_the_manual_pass_their_tests() {
    let page = include_str!("../../../../../docs/security/authorization.md");
    let rules = page.split("```").find_map(|block| block.strip_prefix("yaml\n")).unwrap();
    assert_eq!(expectation::check(&policy(rules)), Ok(()));
}

#[test]
fn may_not_holds_for_every_address_and_listener_that_it_leaves_open() {
    for (rules, sentence, holds) in [
        ("{allow: all, listeners: inner}", "u may not publish b", false),
        ("{allow: all, listeners: inner}", "u on outer may not publish b", true),
        ("{allow: all, addresses: 'fd00::/8', listeners: inner}", "u may not read b", false),
        (
            "{deny: all, addresses: 10.0.0.0/9}, {allow: all, addresses: 10.0.0.0/8}",
            "u may not publish b",
            false,
        ),
        (
            "{deny: all, addresses: 10.0.0.0/8}, {allow: all, addresses: 10.0.0.0/9}",
            "u may not publish b",
            true,
        ),
        ("{allow: all, topics: $stream/s}", "u may not subscribe $share/g/$stream/s/@earliest/b", false),
        ("{deny: receive, topics: b/x}, {allow: all}", "u may not subscribe $share/g/b/#", true),
    ] {
        let policy = policy(&format!("rules: [{rules}]\nexpect: '{sentence}'"));
        assert_eq!(expectation::check(&policy).is_ok(), holds, "{rules}: {sentence}");
    }
}

#[test]
fn names_and_topics_that_look_like_lists_globs_or_placeholders_get_a_warning() {
    let warned =
        |keys: &str| warnings::of_rules(&policy(&format!("rules: [{{deny: all, {keys}}}]"))).concat();
    for (keys, told) in [
        ("users: 'anna, bob'", "a list"),
        ("users: “bob”", "typographic quotes"),
        ("clientIds: ‘c’", "typographic quotes"),
        ("userRegex: „^bob“", "typographic quotes"),
        ("listeners: «lan»", "typographic quotes"),
        ("topics: “a/b”", "typographic quotes"),
        ("users: anna bob", "a list"),
        ("clientIds: 'a;b'", "a list"),
        ("users: 'guest-*'", "a pattern"),
        ("users: anonymous", "anonymous: true"),
        ("clientIds: '${username}'", "a placeholder"),
        ("topics: 'sec/{clientId}'", "a placeholder"),
        ("topics: 'sec/dev-%u/#'", "a placeholder"),
        ("topics: 'sec/*'", "a glob"),
        ("topics: sec/", "a prefix"),
        ("topics: 'a/b, c/d'", "a list"),
        ("topics: '$stream/all/@earliest'", "a start position"),
    ] {
        assert!(warned(keys).contains(told), "{keys}: {}", warned(keys));
    }
    assert_eq!(
        warned("users: 'CN=pump,O=Mill', topics: ['a/${username}/#', 'living room/+', '$stream/s/#']"),
        ""
    );
    let files = vec![mosquitto::parse("user anna\ntopic deny sec/%u\npattern deny x/%u", "f").unwrap()];
    let of_mosquitto = warnings::of_rules(&Policy { files, ..Policy::default() });
    assert!(matches!(&of_mosquitto[..], [one] if one.contains("line 2")), "{of_mosquitto:?}");
    assert!(of_mosquitto[0].ends_with("use a pattern line with %u or %c"));
}

#[test]
fn a_may_not_test_that_proves_less_than_it_says_gets_a_warning() {
    let with = |sentence| {
        policy(&format!("rules: [{{allow: all, topics: 'd/${{clientid}}'}}]\nexpect: '{sentence}'"))
    };
    let warned = |policy: Policy| warnings::of_rules(&policy).concat();

    assert!(warned(with("a may not read d/b")).contains(r#"as "b" it is allowed"#));
    assert!(warned(with("a may not read from d/a")).contains("contains a space"));
    assert!(warned(with("a may not read sec/*")).contains("a glob"));
    assert!(warned(Policy { has_service: true, ..with("a may not read x") }).contains("cannot fail"));
    assert_eq!(warned(with("a as a may not read d/b")), "");
    assert_eq!(warned(with("a may not read d/a")), "", "it fails, which is an error");
}

#[test]
fn a_rule_that_names_a_topic_also_denies_it_in_a_stream() {
    let streams = [serde_saphyr::from_str("{name: s, filters: ['sec/#']}").unwrap()];
    let grant = "{allow: read, topics: $stream/s}";
    for (rules, is_withheld) in [
        ("{deny: all, users: eve, topics: sec/x}, {allow: all}", true),
        ("GRANT, {deny: receive, topics: 'sec/#'}", true),
        ("{deny: all, topics: '#'}, GRANT", true),
        ("GRANT, {deny: all, topics: '#'}", false),
        ("GRANT, {deny: all}", false),
        ("GRANT, {deny: publish, topics: sec/x}, {deny: all, topics: sec/y}", false),
        ("GRANT, {allow: receive, topics: sec/x}, {deny: all, topics: 'sec/#'}", false),
    ] {
        let rules = rules.replace("GRANT", grant);
        let holds = |test: &str| {
            expectation::check_with_streams(&policy(&format!("rules: [{rules}]\nexpect: {test}")), &streams)
                .is_ok()
        };
        assert_eq!(holds("eve may not read sec/x"), is_withheld, "{rules}");
        assert_eq!(holds("eve may not read $stream/s/sec/x"), is_withheld, "{rules}");
        assert_eq!(holds("eve may read $stream/s/sec/x"), !is_withheld, "{rules}");
    }
}

#[test]
fn a_may_not_test_gets_a_warning_if_its_client_can_read_a_stream_of_dead_letters() {
    let streams = [serde_saphyr::from_str("{name: dl, filters: ['$dead/#']}").unwrap()];
    for (sentence, count) in
        [("a may not read sec/x", 1), ("b may not read sec/x", 0), ("a may not publish sec/x", 0)]
    {
        let policy =
            policy(&format!("rules: [{{allow: read, users: a, topics: $stream/dl}}]\nexpect: {sentence}"));
        assert_eq!(warnings::of_streams(&policy, &streams).len(), count, "{sentence}");
    }
}

#[test]
fn the_listeners_of_an_acl_file_include_those_of_its_tests() {
    let policy =
        policy("rules: [{allow: all, listeners: m}]\nexpect: [a on typo may not read x, a may not read y]");
    assert_eq!(policy.files[0].listeners().collect::<Vec<_>>(), ["m", "typo"]);
}

#[test]
fn tests_of_rules_cover_permissions_for_a_part_of_a_stream() {
    let streams = [serde_json::from_str(r##"{"name": "s", "filters": ["#"]}"##).unwrap()];
    let inbox = "{allow: subscribe, topics: '$stream/s/in/${username}', listeners: web}";
    let all_but_one = "{deny: all, topics: $stream/s/in/u}, {allow: all, topics: $stream/s, listeners: web}";
    for (rules, sentence, holds) in [
        (inbox, "u on web may read $stream/s/@earliest/in/u", true),
        (inbox, "u may not subscribe $stream/s", true),
        (inbox, "u may not read in/v", true),
        (inbox, "u may not read in/+", false),
        (all_but_one, "u may not read in/u", true),
        (all_but_one, "u may not read in/v", false),
        (all_but_one, "u may not subscribe $stream/s/in/v", false),
    ] {
        let policy = policy(&format!("rules: [{rules}]\nexpect: '{sentence}'"));
        assert_eq!(expectation::check_with_streams(&policy, &streams).is_ok(), holds, "{rules}: {sentence}");
    }
}

/// The hashes are from Python's hashlib.
#[test]
fn a_pbkdf2_salt_can_be_text() {
    for text in [
        "PBKDF2$sha256$901$AQIDBAUGBwgJCgsM$rgCEAHO+s5T4WT4gqJLAV2HpLCShv6b2",
        "PBKDF2$sha256$901$sea-salt!$4cgyjDjgsO9Q8a+bn36ObLVjPVHe+LGS",
    ] {
        let hash = PasswordHash::parse(text).unwrap();
        assert!(hash.verify(b"spring-tide") && !hash.verify(b"neap-tide"), "{text}");
    }
}

#[test]
fn hashes_of_openssl_passwd_are_reported_as_unsupported() {
    for text in [
        "$6$a$5VUyouIVvsz4HsBBWXlA19UONPh.YNsKuofaUfvpDMzvKftJAGJpRbV3yHoZtSmXNzv60ItfqmwW8/hRa.Fg.0",
        "$5$9/cu0Dl0/RXUhPFP$m4EjzVFAfQ3yovIbGW1LKAv87M9xIW2z9r9TjJkEP0B",
        "$apr1$8GCKNL3o$g.lTQZoBd8KXwb7HWtiMl/",
    ] {
        assert_eq!(PasswordHash::parse(text), Err(HashError::Crypt));
    }
}

#[test]
fn an_anchor_can_be_used_many_times_but_its_expansion_is_limited() {
    let parse = |topic: &str| {
        let uses = "- {allow: all, topics: *t}\n".repeat(1_000);
        tidemill_contract::yaml::parse_rules(&format!(
            "rules:\n- {{deny: all, topics: &t [{topic}]}}\n{uses}"
        ))
    };

    assert_eq!(parse("a").unwrap().rules[1_000].topics, ["a"]);
    let fault = parse(&"a".repeat(100_000)).map(drop).unwrap_err();
    assert!(fault.message.contains("aliases expand the file too much"), "{fault}");
}

#[test]
fn an_empty_rule_file_is_reported_with_the_remedy() {
    for text in ["", " \n", "---\n# rules:\n"] {
        assert!(
            tidemill_contract::yaml::parse_rules(text).unwrap_err().message.contains("write `rules: []`")
        );
    }
    assert_eq!(tidemill_contract::yaml::parse_rules("rules: []").unwrap().rules, []);
}

#[test]
fn an_empty_name_or_expression_is_rejected() {
    for key in ["users", "userRegex", "clientIds", "clientIdRegex", "listeners"] {
        let file = serde_saphyr::from_str(&format!("rules: [{{deny: all, {key}: ''}}]")).unwrap();
        assert!(RuleSet::compile(&file, "f").unwrap_err().reason.starts_with(key));
    }
}
