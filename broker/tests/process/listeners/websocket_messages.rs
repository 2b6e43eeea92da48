//! The boundaries of the WebSocket messages that the broker sends.

use super::site::Site;
use super::wire::{Wire, encoded};
use crate::client::{connect, publish};
use tidemill_codec::Codec;
use tidemill_core::packet::{Packet, PublishPacket, Version};

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn only_a_packet_that_exceeds_a_websocket_message_is_split() {
    let site = Site::start("listeners: [{name: w, protocol: ws, address: '127.0.0.1:0'}]").await;
    let mut publisher = Wire::to(site.addresses[0]).websocket(&[]);
    assert_eq!(publisher.connect(connect(Version::V5, "p")), Some(0));
    for number in 0..1_000 {
        let size = [150_000, 50_000, 6_000].get(number % 400).copied().unwrap_or(333);
        let message = publish(&number.to_string(), &vec![0x30; size], (number == 999).then_some(1));
        publisher.send(&Packet::Publish(PublishPacket { retain: true, ..message })).unwrap();
    }
    assert_eq!(publisher.receive().unwrap().first_byte, 0x40);
    let mut socket = Wire::to(site.addresses[0]).upgrade("/", &[]).unwrap();

    socket.send(encoded(&Packet::Connect(Box::new(connect(Version::V5, "s")))).into()).unwrap();
    socket.send(b"\x82\x07\0\x01\0\0\x01#\0".to_vec().into()).unwrap();

    let (mut rest, mut packets) = (Vec::new(), 0);
    while packets < 1_002 {
        rest.extend(socket.read().unwrap().into_data());
        while let Some(size) = Codec::packet_bytes(&rest).filter(|size| *size <= rest.len()) {
            rest.drain(..size);
            packets += 1;
        }
        assert!(rest.is_empty() || Codec::packet_bytes(&rest) > Some(150_000), "after {packets} packets");
    }
}
