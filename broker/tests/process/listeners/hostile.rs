//! Random and damaged bytes for everything that stands before MQTT. `PROPTEST_CASES` makes it longer.

use super::authority::Authority;
use super::site::{PATIENCE, user};
use super::tls::{ALL_FOUR, folder};
use super::websocket::{BINARY, LINE};
use super::wire::Wire;
use crate::steps::Endpoint;
use bytes::BytesMut;
use futures::FutureExt;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::Index;
use proptest::test_runner::TestRunner;
use std::io::{Read, Write};
use tidemill_server::listener::proxy;
use tidemill_server::listener::upgrade::{Pages, Upgrade};
use tidemill_server::transport::frames::FrameReader;
use tungstenite::protocol::frame::Frame;
use tungstenite::protocol::frame::coding::{Data, OpCode};

const REQUEST: &[u8] = b"GET /mqtt HTTP/1.1\r\nHost: [::1]:1\r\nOrigin: http://[::1]\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
    Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\
    Sec-WebSocket-Version: 13\r\nSec-WebSocket-Protocol: a, mqtt\r\nX-Forwarded-For: 192.0.2.7, ::1\r\n\r\n";

/// `whole` with a few places cut out, replaced or lengthened.
fn damaged(whole: Vec<u8>) -> impl Strategy<Value = Vec<u8>> {
    vec((any::<Index>(), 0..3_usize, vec(any::<u8>(), 0..3)), 0..4).prop_map(move |changes| {
        let mut bytes = whole.clone();
        for (place, cut, new) in changes {
            let place = place.index(bytes.len() + 1);
            bytes.splice(place..bytes.len().min(place + cut), new);
        }
        bytes
    })
}

/// Frames as tungstenite writes them, with pings between the fragments, and their payload.
fn frames() -> impl Strategy<Value = (Vec<u8>, Vec<u8>)> {
    let size = prop_oneof![30 => 0..300_usize, 1 => 65_534..65_538_usize];
    vec((size, any::<(bool, bool, [u8; 4])>()), 0..6).prop_map(|parts| {
        let (mut bytes, mut payload, mut kind) = (Vec::new(), Vec::new(), Data::Binary);
        for (size, (is_final, has_ping, mask)) in parts {
            let data: Vec<u8> = (0..=250).cycle().take(size).collect();
            payload.extend(&data);
            for mut frame in has_ping
                .then(|| Frame::ping(vec![1; size % 126]))
                .into_iter()
                .chain([Frame::message(data, OpCode::Data(kind), is_final)])
            {
                frame.header_mut().mask = Some(mask);
                frame.format(&mut bytes).unwrap();
            }
            kind = if is_final { Data::Binary } else { Data::Continue };
        }
        (bytes, payload)
    })
}

fn read_in_steps(bytes: &[u8], step: usize) -> (Vec<u8>, bool) {
    let (mut reader, mut payload) = (FrameReader::default(), BytesMut::new());
    let is_fine = bytes.chunks(step).all(|part| reader.read(part, &mut payload).is_ok());
    (payload.into(), is_fine)
}

proptest! {
    #[test]
    fn frames_give_their_payload_wherever_reads_end((bytes, payload) in frames(), step in 1..200_usize) {
        prop_assert_eq!(read_in_steps(&bytes, step), (payload, true));
    }

    #[test]
    fn damaged_frames_have_one_outcome_wherever_reads_end(bytes in frames().prop_flat_map(|(bytes, _)| damaged(bytes))) {
        prop_assert_eq!(read_in_steps(&bytes, 3), read_in_steps(&bytes, usize::MAX));
    }

    #[test]
    fn a_proxy_header_is_read_without_a_byte_of_what_follows(bytes in damaged(LINE.into()).prop_union(damaged(BINARY.into()))) {
        let mut rest = &bytes[..];
        if let Ok(client) = proxy::read(&mut rest).now_or_never().unwrap() {
            let mut header = &bytes[..bytes.len() - rest.len()];
            prop_assert!(proxy::read(&mut &header[..header.len() - 1]).now_or_never().unwrap().is_err());
            prop_assert_eq!(proxy::read(&mut header).now_or_never().unwrap().unwrap(), client);
        }
    }

    #[test]
    fn a_damaged_upgrade_is_accepted_exactly_if_it_is_answered_so(bytes in damaged(REQUEST.into())) {
        let proxies = vec!["::1".to_owned().try_into().unwrap()];
        let upgrade = Upgrade { path: None, pages: Pages::OfThisMachine, proxies };
        let mut stream = tokio::io::join(&bytes[..], Vec::new());
        let is_accepted = upgrade.accept(&mut stream, &mut "::1".parse().unwrap()).now_or_never().unwrap().is_ok();
        prop_assert_eq!(is_accepted, stream.writer().starts_with(b"HTTP/1.1 101"));
        prop_assert!(is_accepted || bytes != REQUEST);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn damaged_handshakes_and_frames_at_real_ports_end_their_connection_and_no_other() {
    let authority = Authority::new();
    let site = folder(&authority).serve(ALL_FOUR).await;
    let (mut bystander, tls) = (site.enter(user("b")).await, authority.client(&rustls::version::TLS13, None));
    let mut hello = Vec::new();
    rustls::ClientConnection::new(tls.clone(), "localhost".try_into().unwrap())
        .unwrap()
        .write_tls(&mut hello)
        .unwrap();
    let connect =
        b"\x82\x8e\0\0\0\0\x10\x0c\0\x04MQTT\x04\x02\0\x3c\0\0\x89\x80\0\0\0\0\x82\x82\0\0\0\0\xc0\0";

    let ran = TestRunner::default().run(&(damaged(hello), damaged(connect.into())), |(hello, frames)| {
        let mut socket = std::net::TcpStream::connect(site.addresses[1])?;
        socket.set_read_timeout(Some(PATIENCE))?;
        let sent = socket.write_all(&hello).and_then(|()| socket.shutdown(std::net::Shutdown::Write));
        let ended = sent.and_then(|()| socket.read_to_end(&mut Vec::new()));
        prop_assert!(!ended.is_err_and(|error| error.kind() == std::io::ErrorKind::WouldBlock));
        Wire(Wire::to(site.addresses[3]).tls(&tls).upgrade("/", &[]).unwrap().into_inner()).after(&frames);
        Ok(())
    });

    ran.unwrap();
    site.until_counted("connections_pending", 0).await;
    site.until_counted("connections", 1).await;
    assert_eq!(bystander.put("t").await, 0);
}
