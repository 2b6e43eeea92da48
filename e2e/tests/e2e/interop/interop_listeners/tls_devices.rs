//! The TLS libraries of small devices, old algorithms, and the health checks of HAProxy.

use super::tls::s_client;
use super::tls_site::{ISSUED, P256, P521, certificate, config, create, expect, joined, openssl};
use bytes::BytesMut;
use serde_json::json;
use std::io::Write;
use std::time::Duration;
use tidemill_e2e::broker::{READY_LIMIT, free_port, get};
use tidemill_e2e::site::{HOST, Site, interop_file, output_of};
use tidemill_e2e::wait::until;
use tidemill_e2e::wire::Connect;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// Each accepts all clients that the previous one accepts.
const LIBRARIES: [&str; 3] = ["rustls", "openssl", "opensslLegacy"];

fn unrelated_ca(number: u32) -> String {
    let mut params = rcgen::CertificateParams::default();
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    params.distinguished_name.push(rcgen::DnType::OrganizationName, format!("{number:064}"));
    params.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap().pem()
}

/// Retains 60 packets with a remaining length of 40, and one with 3,000.
async fn retain_messages(port: u16) {
    let mut packets = BytesMut::new();
    Connect::idle(4, "publisher").write(&mut packets);
    for number in 0..60 {
        packets.extend(format!("\x31\x28\0\x02{number:<38}").bytes());
    }
    packets.extend([&b"\x33\xba\x17\0\x01t\0\x01"[..], &[0; 2_997]].concat());
    let (mut socket, mut answers) = (TcpStream::connect((HOST, port)).await.unwrap(), [0; 8]);
    socket.write_all(&packets).await.unwrap();
    socket.read_exact(&mut answers).await.unwrap();
    assert_eq!(&answers, b"\x20\x02\0\0\x40\x02\0\x01");
}

#[tokio::test]
async fn wolfssl_mbedtls_and_bearssl_work_with_small_buffers_a_self_signed_certificate_and_200_cas() {
    let site = create("-newkey rsa:2048").await;
    certificate(&site, "client", "-key server.key").await;
    for files in
        ["x509 -in ca.crt -out root", "x509 -in client.crt -out client", "rsa -in client.key -out client-key"]
    {
        openssl(&site, &format!("{files}.der -outform der")).await;
    }
    for (name, more) in [("wolfssl", ""), ("mbedtls", "-lmbedx509 -lmbedcrypto"), ("bearssl", "")] {
        let mut compiler = site.command(&format!("cc -Wall -Wextra -Werror -o {name}"));
        compiler.args(["device", name].map(|file| interop_file(&format!("tls/{file}.c"))));
        output_of(compiler.arg(format!("-l{name}")).args(more.split_whitespace())).await.unwrap();
    }
    let trusted = (0..200).map(unrelated_ca).collect::<String>() + &joined(&site, &["client"]);
    let trusted = site.write("trusted", &trusted).unwrap();

    for library in ["rustls", "openssl"] {
        let (mut config, plain) =
            (config(&site, json!({"library": library, "caFile": trusted})), free_port().unwrap());
        config["listeners"].as_array_mut().unwrap().push(site.listener("mqtt", plain));
        let broker = site.broker(config).await.unwrap();
        retain_messages(plain).await;
        for (device, minor) in [("wolfssl", 3), ("wolfssl", 2), ("mbedtls", 2), ("bearssl", 2)] {
            // OpenSSL also fragments its certificate, which Mbed TLS 2 cannot reassemble.
            let sizes = if (library, device) == ("openssl", "mbedtls") {
                &["large"][..]
            } else {
                &["large", "small"]
            };
            for size in sizes {
                let line = format!("{} {} {minor} {size} 61", site.path(device), broker.mqtt().port);

                let bytes =
                    output_of(&mut site.command(&line)).await.unwrap_or_else(|error| error.to_string());

                assert_eq!(bytes, "5400\n", "{library}: {}", broker.log().unwrap());
            }
        }
    }
}

#[tokio::test]
async fn a_rejected_hello_is_logged_with_the_library_that_accepts_it() {
    let site = create("-newkey rsa:2048").await;
    for (level, library) in LIBRARIES.into_iter().enumerate() {
        let broker = site.broker(config(&site, json!({"library": library}))).await.unwrap();
        for (options, needed, logged) in [
            ("-tls1_2 -cipher ECDHE-RSA-AES128-GCM-SHA256", 0, ""),
            ("-servername broker.local:8883", 1, r#"broker.local:8883\"; set tls.library: openssl""#),
            ("-tls1_2 -cipher AES128-SHA", 1, "[TLS_RSA_WITH_AES_128_CBC_SHA]; set tls.library: openssl\""),
            ("-tls1_2 -cipher ECDHE-RSA-AES128-SHA256", 1, "set tls.library: openssl\""),
            ("-tls1_3 -groups P-521", 1, "set tls.library: openssl\""),
            ("-tls1", 2, "set tls.library: opensslLegacy"),
            ("-tls1_1", 2, "offered TLS 1.1"),
            ("-tls1_2 -cipher aNULL:eNULL:@SECLEVEL=0", 3, "enable an AES or ChaCha20 cipher suite"),
            ("-tls1_2 -cipher ECDHE-ECDSA-AES128-GCM-SHA256", 3, "a certificate with an EC key\""),
            ("-tls1_2 -CAfile pump-7.crt", 3, "append the intermediate CA certificates"),
            ("-tls1_3 -CAfile pump-7.crt", 3, "append the intermediate CA certificates"),
        ] {
            expect(&site, &broker, options, (level < needed).then_some(logged)).await;
        }
        for version in ["-tls1_2", "-tls1_3"] {
            s_client(&site, &broker, &format!("{version} -sess_out session")).await.unwrap();
            let output = s_client(&site, &broker, &format!("{version} -sess_in session")).await.unwrap();
            assert!(output.contains("\nReused,"), "{library}: {output}");
        }
    }
}

#[tokio::test]
async fn a_rejected_certificate_is_logged_with_its_names_and_the_library_that_accepts_it() {
    let site = create(P256).await;
    certificate(&site, "large", P521).await;
    let rows = [
        ("listed", P256.to_owned(), 0, ""),
        ("twin", format!("{P256} -subj /CN=listed"), 3, "(subject CN=listed, issuer CN=listed)"),
        ("web", format!("{P256} -addext extendedKeyUsage=serverAuth"), 3, "subject CN=web"),
        ("short", format!("-newkey rsa:1024 {ISSUED}"), 1, "1024 bits); set tls.library: openssl\""),
        ("sha512", format!("{P256} {ISSUED} -sha512"), 1, "(ecdsa-with-SHA512); set tls.library: openssl\""),
        ("below", format!("{P256} {ISSUED} -CA large.crt -CAkey large.key"), 1, "(secp521r1, 521 bits); set"),
        ("p521", format!("{P521} {ISSUED}"), 1, "set tls.library: openssl\""),
        ("sha1", format!("{P256} {ISSUED} -sha1"), 2, "(ecdsa-with-SHA1); set tls.library: opensslLegacy"),
        ("tiny", format!("-newkey rsa:768 {ISSUED}"), 3, "768 bits); replace the certificate"),
    ];
    for (name, options, ..) in &rows {
        certificate(&site, name, options).await;
    }
    let trusted = site.write("trusted", &joined(&site, &["ca", "large", "listed", "web"])).unwrap();

    for (level, library) in LIBRARIES.into_iter().enumerate() {
        let broker =
            site.broker(config(&site, json!({"library": library, "caFile": trusted}))).await.unwrap();
        assert_eq!(broker.log().unwrap().contains("caFile has an unsupported key (secp521r1"), level == 0);
        for (name, _, needed, logged) in &rows {
            let options = format!("-cert {name}.crt -key {name}.key");
            expect(&site, &broker, &options, (level < *needed).then_some(*logged)).await;
        }
        expect(&site, &broker, "-tls1_2 -cipher ECDHE-RSA-AES128-GCM-SHA256", Some("with an RSA key\""))
            .await;
    }
}

#[tokio::test]
async fn acl_users_match_the_subject_as_openssl_prints_it_and_in_the_released_spelling() {
    let site = create(P256).await;
    let rows = [
        ("utf8only", "/UID=u1/CN=pump", None),
        ("utf8only", "/O=Müller,Söhne/OU=a+OU=b/street=#1/SN=s/GN=g/DC=d/emailAddress=a@b/own=x", None),
        ("MASK:0x800", "/CN=Bümp", None),
        ("MASK:0x4", "/CN=Tälex", None),
        ("utf8only", "/UID=u2/O=Müller", Some("O=Müller,uid=u2")),
    ];
    let mut acl = String::new();
    for (index, (mask, subject, released)) in rows.into_iter().enumerate() {
        let settings = format!(
            "oid_section=oids\n[oids]\nown=1.2.3.4\n[req]\nstring_mask={mask}\ndistinguished_name=dn\n[dn]\n"
        );
        site.write("req.cnf", &settings).unwrap();
        certificate(
            &site,
            &index.to_string(),
            &format!("{P256} {ISSUED} -config req.cnf -utf8 -subj {subject}"),
        )
        .await;
        let printed = openssl(&site, &format!("x509 -in {index}.crt -noout -subject -nameopt RFC2253")).await;
        acl +=
            &format!("user {}\ntopic {index}\n", released.unwrap_or(printed.trim_start_matches("subject=")));
    }
    let mut config = config(&site, json!({"caFile": site.path("ca.crt"), "userName": "subject"}));
    config["auth"] = json!({"mosquitto": {"aclFile": site.write("acl", &acl).unwrap()}});
    let broker = site.broker(config).await.unwrap();

    for (index, topic) in (0..rows.len()).map(|index| (index, index)).chain([(0, 1)]) {
        let line = format!(
            "mosquitto_pub -d -V 5 -h {HOST} -p {} --cafile ca.crt --insecure --cert {index}.crt --key {index}.key \
             -q 1 -n -t {topic}",
            broker.mqtt().port
        );
        let output = output_of(&mut site.command(&line)).await.unwrap();
        assert!(output.contains("received PUBACK"), "{output}");
        assert_eq!(output.contains("RC:135"), index != topic, "{index}: {acl}");
    }
}

#[tokio::test]
async fn ec_keys_load_in_every_encoding_and_other_file_formats_are_named() {
    let site = create(P256).await;
    std::fs::rename(site.path("server.key"), site.path("original")).unwrap();
    for form in ["-no_public", "-param_enc explicit", "-conv_form compressed"] {
        openssl(&site, &format!("ec -in original -out server.key {form}")).await;
        expect(&site, &site.broker(config(&site, json!({}))).await.unwrap(), "", None).await;
    }
    openssl(&site, "x509 -in ca.crt -outform der -out binary").await;
    openssl(&site, "x509 -in ca.crt -trustout -out trusted").await;
    for (file, cause) in [("binary", "is DER"), ("trusted", "TRUSTED CERTIFICATE"), (".", "directory")] {
        let error = site.broker(config(&site, json!({"caFile": site.path(file)}))).await.err().unwrap();
        assert!(format!("{error:#}").contains(cause), "{error:#}");
    }
}

#[tokio::test]
async fn tls_health_checks_of_haproxy_are_neither_logged_nor_counted() {
    let (site, port) = (Site::create().unwrap(), free_port().unwrap());
    let (mut listeners, mut servers) = (vec![site.listener("mqtt", 0)], String::new());
    for (protocol, library) in [("mqtts", "rustls"), ("wss", "rustls"), ("mqtts", "openssl")] {
        let port = free_port().unwrap();
        let mut listener = site.listener(protocol, port);
        listener["tls"]["library"] = library.into();
        listeners.push(listener);
        for (index, minor) in [2, 3, 3, 3].into_iter().enumerate() {
            servers += &format!("server s{port}-{index} {HOST}:{port} ssl-max-ver TLSv1.{minor}\n");
        }
    }
    let broker = site.broker(json!({"listeners": listeners})).await.unwrap();
    let config = format!(
        "global\nmaxconn 50\nnbthread 1\nmax-spread-checks 10\nlisten mqtt\nbind {HOST}:{port}\ntimeout connect 1m\n\
         option log-health-checks\ndefault-server check check-ssl verify none inter 1m\n{servers}"
    );
    let config = site.write("haproxy.cfg", &config).unwrap();
    let _proxy = site.serve(site.command("haproxy -db -f").arg(config), port).await.unwrap();

    let checked = || async {
        let passed = std::fs::read_to_string(site.path(&format!("{port}.log")))?.matches("succeeded").count();
        let (_, metrics) = get(broker.admin(), "/metrics").await?;
        Ok((passed >= 12 && metrics.contains("connections_pending 0")).then_some(metrics))
    };
    let metrics = until("health checks", READY_LIMIT, checked).await.unwrap();

    let log = broker.log().unwrap();
    assert!(!log.contains("client refused") && metrics.contains("connections_refused_total 0"), "{log}");
}

#[tokio::test]
async fn a_slow_handshake_succeeds_and_a_stalled_one_is_logged() {
    let site = create(P256).await;
    let broker = site.broker(config(&site, json!({}))).await.unwrap();
    let connect = async || TcpStream::connect((HOST, broker.mqtt().port)).await.unwrap();
    let mut stalled = connect().await;
    stalled.write_all(&[22]).await.unwrap();
    let link = tokio::net::TcpListener::bind((HOST, 0)).await.unwrap();
    let options = format!("-connect {}", link.local_addr().unwrap());
    let slow_link = async {
        let ((mut client, _), mut server) = (link.accept().await.unwrap(), connect().await);
        server.write_u8(client.read_u8().await.unwrap()).await.unwrap();
        // The delay is the input: it exceeds the 10 s limit for CONNECT.
        tokio::time::sleep(Duration::from_secs(11)).await;
        let _ = tokio::io::copy_bidirectional(&mut client, &mut server).await;
    };

    tokio::join!(slow_link, expect(&site, &broker, &options, None));

    if tidemill_e2e::environment::is_soak() {
        let logged = || async { Ok(broker.log()?.find("did not finish the TLS handshake within 60 s")) };
        until("the timeout", Duration::from_secs(120), logged).await.unwrap();
        assert!(stalled.read_u8().await.is_err());
    }
}

#[tokio::test]
async fn renegotiation_is_rejected_without_delay() {
    // After 10 s without CONNECT, the broker closes the connection, which also sends the alert.
    const LIMIT: Duration = Duration::from_secs(9);
    let site = create(P256).await;
    for library in LIBRARIES {
        let broker = site.broker(config(&site, json!({"library": library}))).await.unwrap();
        let (stdin, mut commands) = std::io::pipe().unwrap();
        commands.write_all(b"R\n").unwrap();
        let mut client =
            site.command(&format!("openssl s_client -tls1_2 -connect {HOST}:{}", broker.mqtt().port));

        let output = tokio::time::timeout(LIMIT, output_of(client.stdin(stdin))).await.expect(library);

        let output = output.unwrap_or_else(|error| error.to_string());
        assert!(output.contains("no renegotiation"), "{library}: {output}");
    }
}
