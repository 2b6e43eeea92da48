//! WebSocket, and clients behind proxies.

use super::authority::Authority;
use super::site::{Folder, Site};
use super::tls::{ALL_FOUR, folder};
use super::wire::{Wire, encoded};
use crate::client::{connect, will};
use tidemill_core::packet::{Connect, Packet, Version};
use tungstenite::Message;
use tungstenite::protocol::frame::coding::CloseCode;

pub(crate) const LINE: &[u8] = b"PROXY TCP4 192.0.2.7 127.0.0.1 4000 1883\r\n";
pub(crate) const BINARY: &[u8] =
    b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x10\xc0\0\x02\x07\x7f\0\0\x01\x0f\xa0\x07\x5b\x04\0\x01x";
const LOCAL: &[u8] = b"\r\n\r\n\0\r\nQUIT\n\x20\0\0\0";

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn packets_are_split_and_joined_anywhere_pings_are_answered_and_text_is_refused() {
    let site = Site::start("listeners: [{name: w, protocol: ws, address: '127.0.0.1:0'}]").await;
    let bytes =
        [encoded(&Packet::Connect(Box::new(connect(Version::V5, "")))), b"\xc0\0\xc0\0".to_vec()].concat();
    for size in 1..=bytes.len() {
        let mut socket = Wire::to(site.addresses[0]).upgrade("/any", &[]).unwrap();

        bytes.chunks(size).for_each(|part| socket.send(part.to_vec().into()).unwrap());

        let mut answers = Vec::new();
        while !answers.ends_with(b"\xd0\0\xd0\0") {
            answers.extend(socket.read().unwrap().into_data());
        }
        socket.send(Message::Ping("there?".into())).unwrap();
        assert_eq!(socket.read().unwrap(), Message::Pong("there?".into()));
        socket.send("text".into()).unwrap();
        assert!(
            matches!(socket.read().unwrap(), Message::Close(Some(frame)) if frame.code == CloseCode::Unsupported)
        );
    }
    site.line_with("the client sent a text frame").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_foreign_web_page_does_not_get_into_a_broker_on_loopback_unless_it_is_named() {
    let site = Site::start(
        "listeners:
- {name: a, protocol: ws, address: '127.0.0.1:0'}
- {name: b, protocol: ws, address: '127.0.0.1:0', path: /mqtt, allowedOrigins: ['https://app.example']}",
    )
    .await;
    for (listener, path, page, refusal) in [
        (0, "/", "http://localhost:3000", None),
        (0, "/", "http://[::1]", None),
        (0, "/", "https://app.example", Some("403")),
        (0, "/", "http://localhost.example", Some("403")),
        (0, "/", "null", Some("403")),
        (1, "/mqtt?x=1", "https://app.example", None),
        (1, "/mqtt", "http://localhost", Some("403")),
        (1, "/other", "https://app.example", Some("404")),
    ] {
        let error = Wire::to(site.addresses[listener]).upgrade(path, &[("origin", page)]).err();
        assert_eq!(error.as_deref().map(|error| error.split(' ').nth(2).unwrap()), refusal, "{page}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn only_named_proxies_say_where_a_client_is() {
    let folder = Folder::with(&[("rules", "rules: [{allow: all, addresses: 192.0.2.0/24}]")]);
    let site = folder
        .serve(
            "auth: {anonymous: true}\nacl: {files: rules}\nlisteners:
- {name: a, protocol: mqtt, address: '127.0.0.1:0', proxyProtocol: true, trustAllProxies: true}
- {name: b, protocol: mqtt, address: '127.0.0.1:0', proxyProtocol: true, trustedProxies: [10.0.0.0/8]}
- {name: c, protocol: ws, address: '127.0.0.1:0', trustedProxies: [127.0.0.1, 10.0.0.0/8]}
- {name: d, protocol: ws, address: '127.0.0.1:0'}",
        )
        .await;
    let publishing = || Connect { will: will("t", 0), ..connect(Version::V5, "") };
    let behind =
        |listener: usize, header| Wire::to(site.addresses[listener]).after(header).connect(publishing());
    let forwarded = |listener: usize, list| {
        Wire::to(site.addresses[listener])
            .websocket(&[("x-forwarded-for", list)])
            .connect(publishing())
            .unwrap()
    };

    assert_eq!(
        [LINE, BINARY, LOCAL, b""].map(|header| behind(0, header)),
        [Some(0), Some(0), Some(0x87), None]
    );
    assert_eq!(behind(1, LINE), None);
    assert_eq!(
        ["192.0.2.7", "198.51.100.1, 192.0.2.7:4000, 10.1.1.1"].map(|list| forwarded(2, list)),
        [0, 0]
    );
    assert_eq!(
        [forwarded(2, "192.0.2.7, 198.51.100.1"), forwarded(2, "192.0.2.7, x"), forwarded(3, "192.0.2.7")],
        [0x87; 3]
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn health_checks_leave_no_line_and_a_client_at_the_wrong_port_does() {
    let authority = Authority::new();
    let proxied = "- {name: e, protocol: mqtt, address: '127.0.0.1:0', proxyProtocol: true, trustAllProxies: true, anonymous: true}";
    let site = folder(&authority).serve(&format!("{ALL_FOUR}{proxied}")).await;
    let to = |listener: usize| Wire::to(site.addresses[listener]);

    let checks: Vec<_> = (0..5)
        .map(to)
        .chain([to(4).after(LOCAL), to(1).tls(&authority.client(&rustls::version::TLS13, None)).after(b"")])
        .collect();
    site.until_counted("connections_pending", 7).await;
    drop(checks);
    assert!(to(2).after(b"GET / HTTP/1.1\r\n\r\n").rest().starts_with("HTTP/1.1 426"));
    site.until_counted("connections_pending", 0).await;

    assert!(!site.hang_up().await.contains("client refused"));
    let mqtt = encoded(&Packet::Connect(Box::new(connect(Version::V5, "c"))));
    for (listener, bytes, told) in [
        (0, &b"\x16\x03\x01"[..], "TLS handshake on a listener without"),
        (1, &mqtt, "not using TLS"),
        (2, &mqtt, "not valid HTTP"),
        (4, &mqtt, "not begin with a PROXY"),
    ] {
        to(listener).after(bytes).rest();
        site.line_with(told).await;
    }
}
