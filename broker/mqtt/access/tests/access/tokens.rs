//! Tokens, keys and answers of services, also damaged ones.

use crate::{client, may, policy};
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use proptest::prelude::*;
use proptest::sample::select;
use ring::hmac;
use ring::signature::{Ed25519KeyPair, KeyPair};
use serde_json::{Value, json};
use tidemill_access::call::Answer;
use tidemill_access::client::Grant;
use tidemill_access::policy::Act;
use tidemill_access::token::keys::{self, Key};
use tidemill_access::token::{Terms, Token, TokenError};

pub(crate) fn signed<S: AsRef<[u8]>>(algorithm: &str, claims: &Value, sign: impl Fn(&[u8]) -> S) -> String {
    let text =
        [&json!({"alg": algorithm}), claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
    format!("{text}.{}", URL_SAFE_NO_PAD.encode(sign(text.as_bytes())))
}

fn with_secret(secret: &[u8], claims: &Value) -> String {
    signed("HS256", claims, |text| hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret), text))
}

/// At second 1,000, for a CONNECT that names `root`.
pub(crate) fn authorize(config: &str, claims: &Value) -> Result<Grant, TokenError> {
    let claims = Token::parse(with_secret(b"s", claims).as_bytes())
        .unwrap()
        .verify(&[Key::secret(b"s").unwrap()])
        .unwrap();
    Terms::new(&serde_saphyr::from_str(config).unwrap()).unwrap().authorize(
        &claims,
        &client(Some("root"), "c"),
        1_000_000,
    )
}

#[test]
fn a_token_cannot_choose_to_be_unsigned_or_to_have_a_public_key_taken_for_a_secret() {
    let pair = Ed25519KeyPair::from_seed_unchecked(&[1; 32]).unwrap();
    let pem = format!(
        "-----BEGIN PUBLIC KEY-----\nMCowBQYDK2VwAyEA{}\n-----END PUBLIC KEY-----\n",
        STANDARD.encode(pair.public_key())
    );
    let (keys, claims) = (keys::parse(pem.as_bytes()).unwrap().keys, json!({}));
    let tokens = [
        signed("EdDSA", &claims, |text| pair.sign(text)),
        signed("none", &claims, |_| []),
        with_secret(pem.as_bytes(), &claims),
        with_secret(pair.public_key().as_ref(), &claims),
    ];

    assert_eq!(
        tokens.map(|token| Token::parse(token.as_bytes()).unwrap().verify(&keys).is_some()),
        [true, false, false, false]
    );
}

#[test]
fn claims_say_when_a_token_holds_and_who_its_user_is() {
    let claim = |name: &str, found: &str, expected: &str| {
        Err(TokenError::Claim { name: name.into(), found: found.into(), expected: expected.into() })
    };
    for (config, claims, expected) in [
        ("{}", json!({"sub": 7, "exp": "1001", "nbf": 1_010}), Ok(Some("7"))),
        ("{}", json!({}), Ok(None)),
        ("{}", json!({"exp": "1000"}), Err(TokenError::Expired)),
        ("{}", json!({"nbf": 1_100}), Err(TokenError::Early)),
        ("{}", json!({"exp": "soon"}), Err(TokenError::Content("exp must be a Unix timestamp".to_owned()))),
        ("trustUserName: true", json!({"sub": "anna"}), Ok(Some("root"))),
        ("userClaim: name", json!({"sub": "anna"}), claim("name", "missing", "a username")),
        ("claims: {aud: mqtt}", json!({"aud": ["web", "mqtt"]}), Ok(None)),
        ("claims: {aud: mqtt}", json!({}), claim("aud", "missing", r#""mqtt""#)),
        ("claims: {u: '${username}'}", json!({"u": "root", "sub": "x"}), Ok(Some("root"))),
        ("claims: {u: '${username}'}", json!({"u": "anna"}), claim("u", r#""anna""#, r#""${username}""#)),
    ] {
        assert_eq!(
            authorize(config, &claims).map(|grant| grant.user),
            expected.map(|user| user.map(Into::into)),
            "{config} {claims}"
        );
    }
}

#[test]
fn an_end_in_milliseconds_is_taken_for_that() {
    for exp in [1_800_000_000_u64, 1_800_000_000_000] {
        assert_eq!(authorize("{}", &json!({"exp": exp})).unwrap().ends_ms, Some(1_800_000_000_000));
    }
}

#[test]
fn an_object_of_rights_is_final_a_list_is_not_and_an_unproved_name_opens_no_rule_of_the_broker() {
    let policy = policy("rules: [{allow: all, users: root}, {allow: all, topics: ['public', 'shut']}]");
    let list = json!([
        {"permission": "allow", "action": "all", "topic": "up/${username}", "qos": "0,1", "retain": false},
        {"permission": "allow", "action": "publish", "topic": "#", "qos": [2], "retain": "all"},
        {"permission": "deny", "action": "all", "topics": ["shut"]},
    ]);
    for (claims, expected) in [
        (json!({"acl": {"pub": ["up/%u"], "all": []}}), [true, false, false, false]),
        (json!({"acl": list}), [true, true, false, false]),
        (json!({}), [false, true, true, false]),
        (json!({"is_superuser": true}), [true; 4]),
    ] {
        let rights = policy.rights_of(&client(None, "c"), &authorize("{}", &claims).unwrap());
        assert_eq!(
            ["up/root", "public", "shut", "other"].map(|topic| may(&rights, Act::Publish, topic)),
            expected,
            "{claims}"
        );
    }
    assert!(
        authorize("{}", &json!({"acl": [{"permission": "allow", "action": "all", "topic": "#", "if": "x"}]}))
            .is_err()
    );
}

/// JSON of the words that the readers look for.
fn document() -> impl Strategy<Value = Value> {
    const WORDS: &str = "pub all permission allow deny action topic topics qos retain ipaddr username_re kty RSA EC n e x y crv P-256 # ${ ( 0,1";
    let word = || select(WORDS.split(' ').map(str::to_owned).collect::<Vec<_>>());
    let leaf = prop_oneof![
        word().prop_map(Value::from),
        any::<f64>().prop_map(Value::from),
        ".{0,4}".prop_map(Value::from)
    ];
    leaf.prop_recursive(3, 40, 6, move |inner| {
        let object = proptest::collection::vec((word(), inner.clone()), 0..6).prop_map(Value::from_iter);
        prop_oneof![object, proptest::collection::vec(inner, 0..4).prop_map(Value::from)]
    })
}

proptest! {
    #[test]
    fn any_rights_are_refused_or_bind_in_a_token_as_in_an_answer(acl in document().prop_filter("some", |acl| !acl.is_null())) {
        let document = json!({"result": "allow", "acl": acl});
        let grant = authorize("{}", &document);
        prop_assert_eq!(grant.is_ok(), Answer::parse(200, "", document.to_string().as_bytes()).is_ok());
        prop_assert!(!grant.is_ok_and(|grant| grant.rules.is_none()));
    }

    #[test]
    fn no_damaged_token_is_verified_whatever_keys_the_issuer_sends(set in document(), place in 0..60_usize, bits in 1..=255_u8) {
        let mut keys = keys::parse(json!({"keys": [set]}).to_string().as_bytes()).unwrap_or_default().keys;
        keys.push(Key::secret(b"s").unwrap());
        let mut token = with_secret(b"s", &json!({"sub": "anna"})).into_bytes();
        token[place] ^= bits;
        prop_assert!(Token::parse(&token).and_then(|token| token.verify(&keys)).is_none());
    }
}

#[test]
fn a_public_key_is_recognized_in_any_encoding() {
    let point = Ed25519KeyPair::from_seed_unchecked(&[1; 32]).unwrap().public_key().as_ref().to_vec();
    let der = [b"\x30\x2a\x30\x05\x06\x03\x2b\x65\x70\x03\x21\x00", &point[..]].concat();
    let text = STANDARD.encode(&der);
    let pem = format!("Key of the issuer\n-----BEGIN PUBLIC KEY-----\n{text}\n-----END PUBLIC KEY-----");
    let jwk = json!({"kty": "OKP", "crv": "Ed25519", "x": URL_SAFE_NO_PAD.encode(&point)});

    assert!(keys::has_public_key(&der));
    for form in [
        json!({"keys": [&jwk]}).to_string(),
        json!({"realm": "iot", "public_key": &text}).to_string(),
        STANDARD.encode(jwk.to_string()),
        STANDARD.encode(&pem),
        STANDARD.encode(&text),
        format!("{}\r\n{}", &text[..30], &text[30..]),
        der.iter().map(|byte| format!("{byte:02x}:")).collect(),
        format!("# issuer key\n{}\n{}", &text[..32], &text[32..]),
        format!(r"{}\n{}", &text[..32], &text[32..]),
        STANDARD.encode([b"container", &der[..]].concat()),
        "ED25519 Public-Key:\npub:\n    8a:88:e3".to_owned(),
        "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5 anna@host".to_owned(),
        pem,
    ] {
        assert!(keys::has_public_key(form.as_bytes()), "{form}");
    }
    for seed in 0..1_000_u32 {
        let secret = ring::digest::digest(&ring::digest::SHA512, &seed.to_be_bytes());
        assert!(
            !keys::has_public_key(secret.as_ref())
                && !keys::has_public_key(STANDARD.encode(secret).as_bytes())
        );
    }
}

#[test]
fn a_claim_that_names_exactly_one_tenant_selects_it() {
    for (claim, tenant) in [
        (json!("acme"), Some("acme")),
        (json!(["acme"]), Some("acme")),
        (json!({"acme": {"id": "7"}}), Some("acme")),
        (json!(["acme", "shop"]), None),
        (json!({"acme": {}, "shop": {}}), None),
        (json!({"name": "acme"}), None),
        (json!([]), None),
        (json!([""]), None),
    ] {
        let grant = authorize("tenantClaim: organization", &json!({"organization": claim}));
        assert_eq!(grant.ok().map(|grant| grant.tenant.unwrap()).as_deref(), tenant, "{claim}");
    }
    assert_eq!(authorize("userClaim: emails", &json!({"emails": ["a@b"]})).unwrap().user.unwrap(), "a@b");
}
