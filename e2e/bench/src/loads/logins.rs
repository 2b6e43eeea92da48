//! The rate and the cost of logins.

use super::access::tls;
use super::memory::anonymous_bytes;
use crate::clients::{clean, concurrently, server, with_login};
use crate::cpu::Cpu;
use crate::runner::Load;
use crate::servers::{Run, single_threaded};
use crate::table::{Figures, rate};
use anyhow::{Result, anyhow, ensure};
use axum::http::StatusCode;
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair};
use serde_json::{Value, json};
use std::time::{Duration, Instant};
use tidemill_access::hash::{hash_chosen, hash_generated};
use tidemill_e2e::broker::{Broker, request_json};
use tidemill_e2e::site::HOST;
use tidemill_e2e::streams::StreamClient;
use tidemill_e2e::wait::until_true;
use tidemill_load::client::Server;
use tidemill_load::peer::Peer;
use tokio::task::JoinSet;

pub(crate) const PASSWORD: &str = "spring-tide";

/// From password and salt.
type Hash = fn(&[u8], &[u8; 16]) -> String;

/// From opening the socket to CONNACK. Each login has its own user and salt, because the broker caches verified passwords.
pub(crate) async fn each_method(run: &Run) -> Result<Figures> {
    // The second number is for the hashes that are slow on purpose.
    let (many, few) = (run.size(2_000), run.size(32));
    let passwords = vec![PASSWORD.to_owned(); many as usize];
    let logins = async |auth: Value, passwords: &[String], count| {
        let broker = run.standalone(json!({"auth": auth})).await?;
        per_second(&server(broker.mqtt()), passwords, count).await
    };
    let hashed = async |count, hash: Hash| logins(write_users(run, count, hash)?, &passwords, count).await;
    let mut figures = vec![
        ("per second, anonymous", logins(json!({}), &[], many).await?),
        ("per second, `$6$`", hashed(many, sha512).await?),
        ("per second, `$7$` with 101 rounds", hashed(many, hash_generated).await?),
        ("per second, bcrypt with cost 10", hashed(few, bcrypt).await?),
    ];

    let broker = run.standalone(json!({"auth": write_users(run, few, hash_chosen)?})).await?;
    for (name, count) in
        [("per second, argon2id with 19 MiB", few), ("per second, the same users again", many)]
    {
        figures.push((name, per_second(&server(broker.mqtt()), &passwords[..few as usize], count).await?));
    }

    let key = rcgen::KeyPair::generate()?;
    let jwt = json!({"jwt": {"keysFile": run.site.write("issuer.pem", &key.public_key_pem())?}});
    figures.push(("per second, JWT with ES256", logins(jwt, &sign_tokens(&key, many)?, many).await?));

    let (socket, mut service) = (tokio::net::TcpListener::bind((HOST, 0)).await?, JoinSet::new());
    let http = json!({"http": {"login": {"url": format!("http://{}/login", socket.local_addr()?)}}});
    let allow = axum::Router::new().fallback(async |_body: String| StatusCode::NO_CONTENT);
    service.spawn(axum::serve(socket, allow).into_future());
    figures.push(("per second, HTTP", logins(http, &passwords, many).await?));

    let mut listener = run.site.listener("mqtts", 0);
    listener["tls"]["caFile"] = run.site.path("ca.crt").into();
    listener["tls"]["userName"] = "commonName".into();
    let broker = run.standalone(json!({"listeners": [listener]})).await?;
    let certified = per_second(&tls(run, server(broker.mqtt()))?, &[], many).await?;
    figures.push(("per second, TLS with a P-256 client certificate", certified));
    Ok(figures)
}

/// Uses `passwords` in turn, 16 logins at a time. The user of each password is named after its position.
async fn per_second(server: &Server, passwords: &[String], count: u64) -> Result<f64> {
    let log_in = |number: u64| {
        let position = (number as usize).checked_rem(passwords.len());
        let login = position.map(|position| (format!("u{position}"), passwords[position].clone()));
        let client = clean(&Server { login, ..server.clone() }, format!("c{number}"));
        async move {
            Peer::connect(&client).await?.disconnect().await;
            Ok(())
        }
    };
    let started = Instant::now();
    concurrently(count, 16, log_in).await.map(|_| rate(count, started))
}

/// Returns the `auth` of a config.
fn write_users(run: &Run, count: u64, hash: Hash) -> Result<Value> {
    let line = |number: u128| format!("u{number}:{}\n", hash(PASSWORD.as_bytes(), &number.to_be_bytes()));
    Ok(
        json!({"passwordFiles": run.site.write("passwords", &(0..count.into()).map(line).collect::<String>())?}),
    )
}

pub(crate) fn sha512(password: &[u8], salt: &[u8; 16]) -> String {
    let hash = ring::digest::digest(&ring::digest::SHA512, &[password, salt].concat());
    format!("$6${}${}", STANDARD.encode(salt), STANDARD.encode(hash))
}

fn bcrypt(password: &[u8], salt: &[u8; 16]) -> String {
    bcrypt::hash_with_salt(password, 10, *salt).expect("10 is a valid cost").to_string()
}

fn sign_tokens(key: &rcgen::KeyPair, count: u64) -> Result<Vec<String>> {
    let random = SystemRandom::new();
    let key = EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, key.serialized_der(), &random);
    let key = key.map_err(|error| anyhow!("the issuer's key: {error}"))?;
    let sign = |number| {
        let claims =
            json!({"sub": format!("u{number}"), "exp": u32::MAX, "acl": {"pub": ["up/${username}/#"]}});
        let signed =
            [json!({"alg": "ES256"}), claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        let signature = key.sign(&random, signed.as_bytes()).map_err(|_| anyhow!("no random numbers"))?;
        Ok(format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature)))
    };
    (0..count).map(sign).collect()
}

/// The CPU microseconds to accept, authenticate and close one connection. The logins do not overlap.
pub(crate) async fn cpu_micros(
    broker: &Broker,
    id: &str,
    users: impl Iterator<Item = String>,
) -> Result<f64> {
    let (cpu, mut count) = (Cpu::start(&[broker.process_id()?])?, 0);
    for user in users {
        Peer::connect(&clean(&with_login(&server(broker.mqtt()), &user, PASSWORD), id)).await?;
        count += 1;
    }
    cpu.micros_per(count)
}

/// Imports users with [`PASSWORD`], in the format of a generated password.
pub(crate) async fn import_users(run: &Run, broker: &Broker, names: &[String], fields: Value) -> Result<()> {
    let mut user = fields;
    user["passwordHash"] = hash_generated(PASSWORD.as_bytes(), &[0; 16]).into();
    for names in names.chunks(run.size(1_000).try_into()?) {
        let users = names.iter().map(|name| {
            user["name"] = json!(name);
            user.clone()
        });
        let import = json!({"users": Vec::from_iter(users)}).to_string();
        let (status, body) = request_json(broker.admin(), "POST", "/v1/user-imports", &import).await?;
        ensure!(status == 200, "the import failed: {body}");
    }
    Ok(())
}

/// Compares a broker with `count` stored users and one with 100.
pub(crate) fn stored_users(count: u64) -> impl Load {
    async move |run: &Run| {
        let names =
            Vec::from_iter((0..run.size(count).max(100)).map(|number| format!("device-{number:013}")));
        let rules = json!({"rules": [
            {"allow": "publish", "topics": "up/${username}/#"},
            {"allow": "subscribe", "topics": "down/${username}/#"},
        ]});
        let config = single_threaded(json!({"auth": {"storedUsers": true}}));
        let (few, mut many) = (run.standalone(config.clone()).await?, run.standalone(config).await?);
        import_users(run, &few, &names[..100], rules.clone()).await?;
        let started = Instant::now();
        import_users(run, &many, &names, rules).await?;
        let (mut figures, mut random) =
            (vec![("import, s", started.elapsed().as_secs_f64())], fastrand::Rng::with_seed(1));
        for _ in 0..run.size(15) {
            for (name, broker, count) in
                [("CPU µs per login", &many, names.len()), ("the same with 100 users", &few, 100)]
            {
                let users = (0..300).map(|_| names[random.usize(..count)].clone());
                figures.push((name, cpu_micros(broker, "", users).await?));
            }
        }
        let bytes = anonymous_bytes(many.process_id()?)? - anonymous_bytes(few.process_id()?)?;
        many.terminate().await?;
        let started = Instant::now();
        many.restart().await?;
        figures.extend([
            ("restart, s", started.elapsed().as_secs_f64()),
            ("bytes per user", bytes / names.len() as f64),
        ]);
        Ok(figures)
    }
}

/// Clients connect and disconnect, 50 at a time. A stream stores their events.
pub(crate) fn client_events(is_enabled: bool) -> impl Load {
    async move |run: &Run| {
        let streams = json!([{"name": "presence", "filters": ["$events/#"], "partitions": 1}]);
        let broker =
            run.standalone(single_threaded(json!({"streams": streams, "clientEvents": is_enabled}))).await?;
        let (count, stream) = (run.size(10_000), StreamClient::new(broker.admin(), "presence"));
        stream.wait_until_served().await?;
        let (cpu, started) = (Cpu::start(&[broker.process_id()?])?, Instant::now());
        let connect = |number| {
            let client = clean(&server(broker.mqtt()), format!("device-{number}"));
            async move { Peer::connect(&client).await?.leave().await }
        };
        concurrently(count, 50, connect).await?;
        let (per_second, events) = (rate(count, started), 2 * count * u64::from(is_enabled));
        let is_stored = async || Ok(stream.total("hotMessages").await? == events);
        until_true("all events in the stream", Duration::from_secs(120), is_stored).await?;
        Ok(vec![("connections per second", per_second), ("CPU µs per connection", cpu.micros_per(count)?)])
    }
}
