//! Logins per second by kind, from opening the socket to CONNACK. Each has its own user and salt, because the broker
//! remembers a password that it has verified.

use super::client::{Client, Transport};
use super::on_threads;
use crate::table::Figure;
use anyhow::{Result, anyhow};
use axum::http::StatusCode;
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair};
use serde_json::{Value, json};
use std::time::Instant;
use tidemill_access::hash::{hash_chosen, hash_generated};
use tidemill_e2e::site::{HOST, Site};
use tidemill_e2e::wire::Login;
use tokio::task::JoinSet;

const AT_ONCE: usize = 16;
const MANY: usize = 2_000;
/// Of the hashes that are slow on purpose.
const FEW: usize = 32;
const PASSWORD: &str = "spring-tide";

pub(super) async fn run(site: &Site) -> Result<Vec<Figure>> {
    let (nothing, passwords) = (vec![None; MANY], vec![Some(PASSWORD.to_owned()); MANY]);
    let plain = async |auth: Value, passwords: &[Option<String>]| {
        let broker = site.broker(json!({"auth": auth})).await?;
        per_second(&Transport::plain(broker.mqtt().port), passwords, passwords.len())
    };
    let hashed = async |count, hash| plain(write_users(site, count, hash)?, &passwords[..count]).await;
    let mut figures = vec![
        Figure::new("per second, anonymous", plain(json!({}), &nothing).await?),
        Figure::new("per second, `$6$`", hashed(MANY, sha512 as Hash).await?),
        Figure::new("per second, `$7$` with 101 rounds", hashed(MANY, hash_generated).await?),
        Figure::new("per second, bcrypt with cost 10", hashed(FEW, bcrypt).await?),
    ];

    let broker = site.broker(json!({"auth": write_users(site, FEW, hash_chosen)?})).await?;
    for (name, count) in
        [("per second, argon2id with 19 MiB", FEW), ("per second, the same users again", MANY)]
    {
        figures.push(Figure::new(
            name,
            per_second(&Transport::plain(broker.mqtt().port), &passwords[..FEW], count)?,
        ));
    }

    let key = rcgen::KeyPair::generate()?;
    let jwt = json!({"jwt": {"keysFile": site.write("issuer.pem", &key.public_key_pem())?}});
    figures.push(Figure::new("per second, JWT with ES256", plain(jwt, &sign_tokens(&key)?).await?));

    let socket = tokio::net::TcpListener::bind((HOST, 0)).await?;
    let http = json!({"http": {"login": {"url": format!("http://{}/login", socket.local_addr()?)}}});
    let mut service = JoinSet::new();
    let allow = axum::Router::new().fallback(async |_body: String| StatusCode::NO_CONTENT);
    service.spawn(axum::serve(socket, allow).into_future());
    figures.push(Figure::new("per second, HTTP", plain(http, &passwords).await?));

    let mut listener = site.listener("mqtts", 0);
    listener["tls"]["caFile"] = site.path("ca.crt").into();
    listener["tls"]["userName"] = "commonName".into();
    let broker = site.broker(json!({"listeners": [listener]})).await?;
    let rate = per_second(&Transport::tls(site, broker.mqtt().port)?, &nothing, MANY)?;
    figures.push(Figure::new("per second, TLS with a P-256 client certificate", rate));
    Ok(figures)
}

/// Makes `count` logins with `passwords` in turn. The user of each is named after its position.
fn per_second(transport: &Transport, passwords: &[Option<String>], count: usize) -> Result<f64> {
    let started = Instant::now();
    let logins = on_threads(0..AT_ONCE, |first| {
        (first..count).step_by(AT_ONCE).try_fold(0, |done, number| {
            let position = number % passwords.len();
            let user = &format!("u{position}");
            let login = passwords[position].as_deref().map(|password| Login { user, password });
            Client::connect(transport, &format!("c{number}"), login)?.disconnect()?;
            Ok(done + 1)
        })
    })?;
    Ok(logins / started.elapsed().as_secs_f64())
}

/// From password and salt.
type Hash = fn(&[u8], &[u8; 16]) -> String;

/// Returns the `auth` of a config.
fn write_users(site: &Site, count: usize, hash: Hash) -> Result<Value> {
    let line = |number: u128| format!("u{number}:{}\n", hash(PASSWORD.as_bytes(), &number.to_be_bytes()));
    Ok(json!({"passwordFiles": site.write("passwords", &(0..).take(count).map(line).collect::<String>())?}))
}

fn sha512(password: &[u8], salt: &[u8; 16]) -> String {
    let hash = ring::digest::digest(&ring::digest::SHA512, &[password, salt].concat());
    format!("$6${}${}", STANDARD.encode(salt), STANDARD.encode(hash))
}

fn bcrypt(password: &[u8], salt: &[u8; 16]) -> String {
    bcrypt::hash_with_salt(password, 10, *salt).expect("10 is a valid cost").to_string()
}

fn sign_tokens(key: &rcgen::KeyPair) -> Result<Vec<Option<String>>> {
    let random = SystemRandom::new();
    let key = EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, key.serialized_der(), &random);
    let key = key.map_err(|error| anyhow!("the issuer's key: {error}"))?;
    let sign = |number| {
        let claims =
            json!({"sub": format!("u{number}"), "exp": u32::MAX, "acl": {"pub": ["up/${username}/#"]}});
        let signed =
            [json!({"alg": "ES256"}), claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        let signature = key.sign(&random, signed.as_bytes()).map_err(|_| anyhow!("no random numbers"))?;
        Ok(Some(format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature))))
    };
    (0..MANY).map(sign).collect()
}
