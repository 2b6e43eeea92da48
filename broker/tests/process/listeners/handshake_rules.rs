//! What RFC 6455 and the PROXY protocol require a server to reject, and the exceptions for deployed clients.

use super::authority::Authority;
use super::site::Site;
use super::tls::{ALL_FOUR, folder};
use super::websocket::{BINARY, LINE};
use super::wire::Wire;
use futures::FutureExt;
use tidemill_core::packet::{Packet, Version};
use tidemill_server::listener::proxy;
use tidemill_server::listener::upgrade::{Pages, Upgrade};

const KEY: &str = "AAAAAAAAAAAAAAAAAAAAAA==";

fn upgrade() -> Upgrade {
    let pages = Pages::Named(["https://a.example:443", "http://b.example"].map(String::from).into());
    Upgrade { path: None, pages, proxies: vec!["10.0.0.0/8".to_owned().try_into().unwrap()] }
}

#[test]
fn an_upgrade_request_is_checked_and_the_response_names_the_fault() {
    let valid = format!(
        "GET / HTTP/1.1\r\nHost: h\r\nUpgrade: websocket\r\nConnection: Upgrade\r\nOrigin: https://a.example\r\n\
         Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: {KEY}\r\n\r\n"
    );
    for (from, to, status, text) in [
        ("Connection: Upgrade", "connection: keep-alive, upgrade", 101, "Accept"),
        ("Connection: Upgrade\r\n", "", 400, "header Connection: Upgrade"),
        ("Host: h\r\n", "", 400, "one Host"),
        ("Host: h", "Host: h\r\nHost: i", 400, "one Host"),
        ("HTTP/1.1", "HTTP/1.0", 400, "proxy_http_version"),
        ("13", "8", 400, "header Sec-WebSocket-Version"),
        (KEY, "x", 400, "base64"),
        (KEY, "AAAA", 400, "base64"),
        (KEY, "bXF0dC0xNzAwMDAwMDAw", 101, "Accept"),
        (KEY, "abcdefghijk=", 101, "Accept"),
        ("Upgrade: websocket\r\n", "", 426, "\r\nUpgrade: websocket\r\n"),
        ("Host", &("a: b\r\n".repeat(120) + "Host"), 400, "more than 100 headers"),
        ("https://a.example", "https://a.example:443", 101, "Accept"),
        ("https://a.example", "http://b.example:80", 101, "Accept"),
        ("https://a.example", "https://a.example:80", 403, "allowedOrigins"),
    ] {
        let request = valid.replace(from, to);
        let mut stream = tokio::io::join(request.as_bytes(), Vec::new());
        let outcome = upgrade().accept(&mut stream, &mut [127, 0, 0, 1].into()).now_or_never().unwrap();
        let response = String::from_utf8_lossy(stream.writer());
        assert!(
            response.starts_with(&format!("HTTP/1.1 {status}")) && response.contains(text),
            "{to}: {response}"
        );
        assert_eq!(outcome.is_ok(), status == 101);
    }
}

#[test]
fn a_forwarded_client_never_gets_the_address_of_its_proxy() {
    for (list, address) in [
        ("[2001:db8::1]", "2001:db8::1"),
        ("[2001:db8::1]:4000", "2001:db8::1"),
        ("2001:db8::1:1", "2001:db8::1:1"),
        ("unknown", "0.0.0.0"),
        ("192.0.2.7,unknown,10.0.0.2", "0.0.0.0"),
        ("unknown,192.0.2.7", "192.0.2.7"),
    ] {
        assert_eq!(
            upgrade().client_behind([10, 0, 0, 1].into(), list.split(',')).to_string(),
            address,
            "{list}"
        );
    }
}

#[test]
fn every_field_of_a_proxy_header_is_checked() {
    let is_accepted = |mut header: &[u8]| proxy::read(&mut header).now_or_never().unwrap().is_ok();
    for (fields, is_valid) in [
        ("TCP4 192.0.2.7 192.0.2.8 0 65535", true),
        ("TCP6 2001:db8::1 ::1 1 2", true),
        ("TCP6 2001:db8::1 192.0.2.8 1 2", true),
        ("TCP4 2001:db8::1 192.0.2.8 1 2", false),
        ("TCP6 192.0.2.7 ::1 1 2", false),
        ("TCP4 192.0.2.7 nonsense 1 2", false),
        ("TCP4 192.0.2.7 192.0.2.8 99999 2", false),
        ("TCP4 192.0.2.7 192.0.2.8 1 -1", false),
        ("TCP4 192.0.2.7 192.0.2.8 01 2", false),
    ] {
        assert_eq!(is_accepted(format!("PROXY {fields}\r\n").as_bytes()), is_valid, "{fields}");
    }
    for family in [0x00, 0x11, 0x0F, 0x1F, 0x21, 0x31, 0x41] {
        let header = [&BINARY[..13], &[family], &BINARY[14..]].concat();
        assert_eq!(is_accepted(&header), matches!(family, 0x00 | 0x11), "{family:x}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_invalid_frame_is_answered_with_its_close_status() {
    let site = Site::start("listeners: [{name: w, protocol: ws, address: '127.0.0.1:0'}]").await;
    let connect = super::wire::encoded(&Packet::Connect(Box::new(crate::client::connect(Version::V5, ""))));
    for (frame, status) in [
        (&b"\x88\x80\0\0\0\0"[..], 1_000_u16),
        (b"\x88\x83\0\0\0\0\x03\xe9x", 1_000),
        (b"\x88\x81\0\0\0\0\x03", 1_002),
        (b"\x88\x82\0\0\0\0\x03\xed", 1_002),
        (b"\x88\x83\0\0\0\0\x03\xe8\xff", 1_007),
        (b"\x82\xff\x80\0\0\0\0\0\0\0\0\0\0\0", 1_002),
    ] {
        let mut socket = Wire::to(site.addresses[0]).upgrade("/", &[]).unwrap();
        socket.send(connect.clone().into()).unwrap();
        socket.read().unwrap();

        let close = Wire(socket.into_inner()).after(frame).take(4).unwrap();

        assert_eq!(close, [[0x88, 2], status.to_be_bytes()].concat(), "{frame:x?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_unexpected_proxy_header_is_logged_with_the_missing_key() {
    let http = "- {name: e, protocol: http, address: '127.0.0.1:0'}";
    let site = folder(&Authority::new()).serve(&format!("{ALL_FOUR}{http}")).await;

    for address in &site.addresses {
        for header in [LINE, BINARY] {
            assert_eq!(Wire::to(*address).after(header).rest(), "");
        }
    }

    site.until_counted("connections_pending", 0).await;
    assert_eq!(site.hang_up().await.matches("set proxyProtocol: true").count(), 10);
}
