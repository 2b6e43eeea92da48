//! Common packet exchanges of a [`Client`].

use crate::client::{self, Client, Received, options};
use crate::message::{Seen, publish_of};
use crate::qos2::{PUBACK, PUBCOMP, PUBREC};
use tidemill_core::packet::{
    AckKind, Disconnect, Packet, PacketId, PublishPacket, QoS, ReasonCode, Subscribe, SubscribeEntry,
};

impl Client {
    pub async fn publish_packet(&mut self, packet: PublishPacket, id: u16) {
        let packet_id = PacketId::new(id).filter(|_| packet.qos != QoS::AtMostOnce);
        self.send(Packet::Publish(PublishPacket { packet_id, ..packet })).await;
    }

    /// Reads the next packet, which must be this acknowledgement with this packet id.
    pub async fn expect_ack(&mut self, first_byte: u8, id: u16) {
        let packet = self.receive().await;
        assert_eq!((packet.first_byte, &packet.body[..2]), (first_byte, &id.to_be_bytes()[..]), "{packet:?}");
    }

    /// Publishes and waits until the exchange is complete.
    pub async fn publish_whole(&mut self, packet: PublishPacket, id: u16) {
        let qos = packet.qos;
        self.publish_packet(packet, id).await;
        match qos {
            QoS::AtMostOnce => assert_eq!(self.ping().await, []),
            QoS::AtLeastOnce => self.expect_ack(PUBACK, id).await,
            QoS::ExactlyOnce => {
                self.expect_ack(PUBREC, id).await;
                self.ack(AckKind::PubRel, id).await;
                self.expect_ack(PUBCOMP, id).await;
            }
        }
    }

    /// Sends DISCONNECT and waits until the broker closes the connection.
    pub async fn leave(mut self) {
        self.send(Packet::Disconnect(Disconnect::new(ReasonCode::SUCCESS))).await;
        while self.receive_or_end().await.is_some() {}
    }

    /// Publishes at QoS 1, and returns the code of PUBACK if it is a failure, else 0.
    pub async fn put(&mut self, topic: &str) -> u8 {
        self.put_with(topic, false).await
    }

    pub async fn put_with(&mut self, topic: &str, retain: bool) -> u8 {
        self.send(Packet::Publish(PublishPacket { retain, ..client::publish(topic, b"x", Some(1)) })).await;
        let puback = self.receive().await;
        assert_eq!(puback.first_byte, 0x40, "{puback:?}");
        puback.body.get(2).copied().filter(|code| *code >= 0x80).unwrap_or(0)
    }

    /// Subscribes at QoS 1, and returns the code of SUBACK.
    pub async fn ask_for(&mut self, filter: &str) -> u8 {
        *self.subscribe(&[(filter, QoS::AtLeastOnce)]).await.body.last().unwrap()
    }

    /// The topic of the next message, which is acknowledged.
    pub async fn next_topic(&mut self) -> String {
        let received = self.receive().await;
        if let (_, Some(id), _) = received.message() {
            self.puback(id).await;
        }
        Seen::of(&received, self.version).short().0.to_owned()
    }

    /// Leaves without DISCONNECT, and waits until the broker has noticed.
    pub async fn vanish(mut self) {
        self.finish().await;
        while self.receive_or_end().await.is_some() {}
    }

    /// Subscribes at QoS 2, and returns SUBACK.
    pub async fn read_from(&mut self, filter: &str, offset: &str) -> Received {
        let entries = vec![SubscribeEntry { filter: filter.into(), options: options(QoS::ExactlyOnce) }];
        let user_properties = vec![("stream-offset".into(), offset.into())];
        self.send(Packet::Subscribe(Subscribe {
            packet_id: PacketId::MIN,
            identifier: Some(7),
            entries,
            user_properties,
        }))
        .await;
        self.receive().await
    }

    /// The next message must be this one. Returns its packet id.
    pub async fn hold(&mut self, word: &str) -> Option<u16> {
        let publish = publish_of(&self.receive().await, self.version);
        assert_eq!(publish.payload, word);
        publish.packet_id.map(PacketId::get)
    }

    pub async fn hear(&mut self, words: &str) {
        for word in words.split(' ') {
            if let Some(id) = self.hold(word).await {
                self.puback(id).await;
            }
        }
    }
}
