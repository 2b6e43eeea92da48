//! The packet IDs of retained messages at QoS 2. A client can hold IDs that the store does not have.

use super::publishes::persistent;
use super::stage::Stage;
use crate::attach::{AttachGrant, WillOutcome};
use crate::packet::{PacketId, QoS};
use crate::session::delivery::{Admission, Source};
use crate::session::outbound::Outbound;
use crate::session::outbound::fixture::outgoing;
use std::collections::BTreeSet;
use std::num::NonZeroU16;

/// The IDs that a client holds because it never received their PUBREL.
#[derive(Default)]
struct HeldIds(BTreeSet<PacketId>);

impl HeldIds {
    /// Receives 100 retained messages on the connection of `grant`, and returns their IDs.
    fn receive(&self, grant: AttachGrant) -> Vec<PacketId> {
        let mut outbound = Outbound::resume(NonZeroU16::MAX, grant.in_flight.unwrap_or_default().outgoing);
        let ids: Vec<_> = (0..100).map(|_| send(&mut outbound)).collect();
        assert_eq!(ids.iter().find(|id| self.0.contains(id)), None, "the client drops this message");
        ids
    }
}

fn send(outbound: &mut Outbound) -> PacketId {
    let delivery = || outgoing(0, QoS::ExactlyOnce, Source::Live);
    let admission = outbound.admit(QoS::ExactlyOnce, None, Source::Live, delivery);
    let Admission::Send(sending) = admission else { panic!("{admission:?}") };
    sending.packet_id.unwrap()
}

#[test]
fn no_later_connection_starts_with_the_ids_that_a_dead_host_left_open() {
    let mut stage = Stage::in_cluster();
    let mut held = HeldIds::default();
    held.0.extend(held.receive(stage.attach(&persistent()).1));

    stage.lose_host();

    for _ in 0..10 {
        let (client, grant) = stage.attach(&persistent());
        held.receive(grant);
        stage.end(&client, WillOutcome::Absent);
    }
}

#[test]
fn consecutive_owners_start_with_ids_that_are_far_apart() {
    let mut stage = Stage::new(false);
    let mut held = HeldIds::default();
    for _ in 0..10 {
        let ids = held.receive(stage.attach(&persistent()).1);
        held.0.extend(ids);
        stage.change_owner();
    }
}
