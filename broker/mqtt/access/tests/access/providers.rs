//! Claims in the layouts of common identity providers, and key files.

use crate::tokens::{authorize, signed};
use crate::{client, may, policy};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::rand::SystemRandom;
use ring::signature::{self, EcdsaKeyPair, KeyPair, RsaEncoding, RsaKeyPair};
use serde_json::json;
use tidemill_access::policy::Act;
use tidemill_access::token::Token;
use tidemill_access::token::keys::{self, KeysError};

#[test]
fn claims_of_keycloak_auth0_cognito_and_entra_can_be_required() {
    for (required, mut claims) in [
        ("realm_access.roles: mqtt", json!({"realm_access": {"roles": ["offline_access", "mqtt"]}})),
        ("resource_access.a.b.roles: mqtt", json!({"resource_access": {"a.b": {"roles": ["mqtt"]}}})),
        ("scope: mqtt", json!({"scope": "openid mqtt"})),
        ("'https://example.com/app.role': mqtt", json!({"https://example.com/app": {"role": "mqtt"}})),
        ("'https://example.com/roles': mqtt", json!({"https://example.com/roles": ["mqtt"]})),
        ("'cognito:groups': [admin, mqtt]", json!({"cognito:groups": ["staff", "mqtt"]})),
        ("aud: [id, 'api://mqtt']", json!({"aud": "api://mqtt"})),
        ("scp: mqtt, ver: 2.0", json!({"scp": "mqtt User.Read", "ver": "2.0"})),
    ] {
        let config = format!("{{userClaim: device.name, claims: {{{required}}}}}");
        claims["device"] = json!({"name": "pump"});
        let similar = claims.to_string().replace("mqtt", "mqtt2").parse().unwrap();

        assert_eq!(authorize(&config, &claims).unwrap().user.as_deref(), Some("pump"));
        assert!(authorize(&config, &similar).unwrap_err().to_string().contains("mqtt2"), "{required}");
    }
    assert!(authorize("claims: {role: admin}", &json!({"role": "not admin"})).is_err());
}

#[test]
fn a_list_with_a_constant_does_not_prove_the_username() {
    let grant = authorize("claims: {u: ['${username}', guest]}", &json!({"u": "guest", "sub": "eve"}));

    assert_eq!(grant.unwrap().user.as_deref(), Some("eve"));
}

#[test]
fn permissions_can_be_nested_and_list_qos_as_strings() {
    for (qos, is_allowed) in [(["0", "1"], true), (["0", "2"], false)] {
        let rule = json!({"permission": "allow", "action": "publish", "topic": "t", "qos": qos});
        let grant = authorize("aclClaim: mqtt.acl", &json!({"mqtt": {"acl": [rule]}})).unwrap();

        assert_eq!(
            may(&policy("rules: []").rights_of(&client(None, "c"), &grant), Act::Publish, "t"),
            is_allowed
        );
    }
}

#[test]
fn an_rsa_or_ecdsa_signature_is_valid_only_for_its_algorithm() {
    let random = SystemRandom::new();
    let rsa = openssl::rsa::Rsa::generate(2048).unwrap();
    let pair = RsaKeyPair::from_der(&rsa.private_key_to_der().unwrap()).unwrap();
    let mut keys = keys::parse(&rsa.public_key_to_pem().unwrap()).unwrap().keys;
    let mut check = |name, jwk: Option<serde_json::Value>, sign: &dyn Fn(&[u8]) -> Vec<u8>| {
        keys.extend(jwk.into_iter().flat_map(|jwk| keys::parse(jwk.to_string().as_bytes()).unwrap().keys));
        for claimed in [name, "RS256", "ES256", "HS256"] {
            let token = signed(claimed, &json!({}), sign);
            let is_verified = Token::parse(token.as_bytes()).unwrap().verify(&keys).is_some();
            assert_eq!(is_verified, claimed == name, "{name} as {claimed}");
        }
    };
    for (name, padding) in [
        ("RS256", &signature::RSA_PKCS1_SHA256 as &dyn RsaEncoding),
        ("RS384", &signature::RSA_PKCS1_SHA384),
        ("RS512", &signature::RSA_PKCS1_SHA512),
        ("PS256", &signature::RSA_PSS_SHA256),
        ("PS384", &signature::RSA_PSS_SHA384),
        ("PS512", &signature::RSA_PSS_SHA512),
    ] {
        check(name, None, &|text| {
            let mut signature = vec![0; 256];
            pair.sign(padding, &random, text, &mut signature).map(|()| signature).unwrap()
        });
    }
    for (name, curve, algorithm) in [
        ("ES256", "P-256", &signature::ECDSA_P256_SHA256_FIXED_SIGNING),
        ("ES384", "P-384", &signature::ECDSA_P384_SHA384_FIXED_SIGNING),
    ] {
        let der = EcdsaKeyPair::generate_pkcs8(algorithm, &random).unwrap();
        let pair = EcdsaKeyPair::from_pkcs8(algorithm, der.as_ref(), &random).unwrap();
        let point = &pair.public_key().as_ref()[1..];
        let (x, y) = point.split_at(point.len() / 2);
        let jwk = json!({"kty": "EC", "crv": curve, "x": STANDARD.encode(x), "y": STANDARD.encode(y)});
        check(name, Some(jwk), &|text| pair.sign(&random, text).unwrap().as_ref().to_vec());
    }
}

#[test]
fn an_unverified_token_is_explained() {
    for (algorithm, cause) in [("none", "unsigned"), ("ES512", "not supported"), ("RS256", "known key")] {
        let message =
            Token::parse(signed(algorithm, &json!({}), |_| []).as_bytes()).unwrap().why_unverified();

        assert!(
            message.contains(cause) && message.ends_with(&format!("(alg {algorithm:?}, kid missing)")),
            "{message}"
        );
    }
}

#[test]
fn a_key_file_loses_no_key_silently() {
    let x = STANDARD.encode([1; 32]);
    let pem = format!("-----BEGIN PUBLIC KEY-----\nMCowBQYDK2VwAyEA{x}\n-----END PUBLIC KEY-----");
    let jwk = json!({"kty": "OKP", "crv": "Ed25519", "x": x});
    for (text, expected) in [
        (format!("{pem}{pem}"), Ok((2, 0))),
        (format!("\u{feff}{pem}\n{pem}\n").replace('\n', " \r\n\t"), Ok((2, 0))),
        (format!("# {}\n{pem}", pem.replace('\n', "\n# ")), Ok((1, 0))),
        (format!("{pem}\n{}", pem.replace("PUBLIC", "PRIVATE")), Ok((1, 1))),
        (format!("{pem}\n{}", pem.replace("MCow", "")), Err(KeysError::Block(4))),
        (format!("{pem}\n{}", &pem[..40]), Err(KeysError::Block(4))),
        (format!("{}\n{pem}", &pem[..40]), Err(KeysError::Block(1))),
        (jwk.to_string(), Ok((1, 0))),
        (json!({"keys": [jwk, {"kty": "EC", "crv": "P-521"}]}).to_string(), Ok((1, 1))),
        (json!({"keys": [jwk, {"kty": "OKP", "crv": "Ed25519", "x": "AAAA"}]}).to_string(), Ok((1, 1))),
        (json!({"keys": []}).to_string(), Ok((0, 0))),
    ] {
        assert_eq!(
            keys::parse(text.as_bytes()).map(|set| (set.keys.len(), set.skipped.len())),
            expected,
            "{text}"
        );
    }
}
