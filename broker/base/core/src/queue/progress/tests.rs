use super::*;
use crate::attach::ConnectionEpoch;
use crate::member::OwnerEpoch;
use crate::queue::IN_FLIGHT_BYTES;
use crate::queue::backlog::CountedMessage;
use crate::queue::limits::QueueLimits;

const NEW: Verdict = Verdict::HandOut { receiver: 0, redelivery: false };
const AGAIN: Verdict = Verdict::HandOut { receiver: 0, redelivery: true };

fn sent(bytes: usize) -> Sent {
    Sent { key: None, bytes, at_ms: 0 }
}

fn id(client_id: &'static str) -> ReceiverId {
    let connection = ConnectionEpoch { owner: OwnerEpoch(1), counter: 1 };
    ReceiverId { client_id: client_id.into(), connection }
}

fn attach(progress: &mut Progress, window: u16, done: &[Offset], in_flight: &[Offset]) {
    progress.attach(ReceiverStart { id: &id("c"), window, done, in_flight }, 0);
}

fn in_flight_bytes(progress: &Progress) -> usize {
    progress.receivers().in_flight().map(|(_, sent)| sent.bytes).sum()
}

#[test]
fn what_a_previous_owner_has_counted_above_the_head_is_not_lost() {
    let mut previous = Progress::new(5);
    assert_eq!(previous.take_at_head(7, sent(1)), Verdict::Wait);
    previous.count(CountedMessage { offset: 7, bytes: 1, publish_ms: 0 }, &QueueLimits::NONE);

    for (head, missing) in [(7, 0), (8, 1)] {
        let mut progress = Progress::restore(&previous.stored(), 0);
        attach(&mut progress, 1, &[], &[]);
        assert_eq!(progress.reach_head(head), Some(missing));
    }
}

#[test]
fn a_full_window_makes_the_queue_fall_behind_and_room_lets_it_go_on_in_order() {
    let mut progress = Progress::new(5);
    attach(&mut progress, 2, &[], &[]);
    assert_eq!(
        [5, 7, 9, 11].map(|offset| progress.take_at_head(offset, sent(1))),
        [NEW, NEW, Verdict::Wait, Verdict::Pass]
    );
    assert_eq!((progress.mode(), progress.wanted_from()), (Mode::Behind, None));

    assert!(progress.finish(7, Some(0)));

    assert_eq!(progress.wanted_from(), Some(9));
    assert_eq!(progress.floor(12), 5);
    assert_eq!(progress.take_behind(9, sent(1)), NEW);
    assert_eq!(progress.take_behind(11, sent(1)), Verdict::Wait);
}

#[test]
fn open_offsets_are_handed_out_again_before_anything_new() {
    let mut progress = Progress::new(0);
    attach(&mut progress, 3, &[], &[]);
    for offset in 0..3 {
        assert_eq!(progress.take_at_head(offset, sent(1)), NEW);
    }
    progress.finish(1, Some(0));
    progress.detach(0);
    assert_eq!(progress.take_at_head(3, sent(1)), Verdict::Wait);

    attach(&mut progress, 2, &[], &[]);

    assert_eq!(progress.wanted_from(), Some(0));
    assert_eq!([0, 1, 2].map(|offset| progress.take_behind(offset, sent(1))), [AGAIN, Verdict::Pass, AGAIN]);
    assert_eq!(progress.take_behind(3, sent(1)), Verdict::Wait);
    progress.finish(0, Some(0));
    assert_eq!(progress.take_behind(3, sent(1)), NEW);
    assert_eq!(progress.reach_head(4), Some(0));
    assert_eq!(progress.mode(), Mode::Tail);
}

#[test]
fn nothing_new_overtakes_what_is_handed_out_again() {
    let mut progress = Progress::new(0);
    attach(&mut progress, 10, &[], &[]);
    assert_eq!(progress.take_at_head(0, sent(1)), NEW);
    progress.detach(0);
    attach(&mut progress, 10, &[], &[]);

    assert_eq!(progress.take_at_head(1, sent(1)), Verdict::Wait);

    assert_eq!([0, 1].map(|offset| progress.take_behind(offset, sent(1))), [AGAIN, NEW]);
}

#[test]
fn an_adopted_receiver_gets_nothing_that_it_has_or_is_done_with() {
    let stored = StoredCursor::plain(Cursor::restore(10, [3, 5, 7]), true);
    let mut progress = Progress::restore(&stored, 0);

    attach(&mut progress, 5, &[3], &[7, 99]);

    assert_eq!(
        [3, 5, 7].map(|offset| progress.take_behind(offset, sent(1))),
        [Verdict::Pass, AGAIN, Verdict::Pass]
    );
    assert_eq!(progress.floor(10), 5);
}

#[test]
fn a_former_receiver_cannot_acknowledge_what_a_newer_one_has() {
    let mut progress = Progress::new(0);
    attach(&mut progress, 5, &[], &[]);
    progress.take_at_head(0, sent(1));
    progress.take_at_head(1, sent(1));
    attach(&mut progress, 5, &[], &[]);
    assert_eq!(progress.take_behind(0, sent(1)), AGAIN);

    assert!(!progress.finish(0, None), "in flight at the newer one");
    assert!(progress.finish(1, None), "not handed out again yet");
    assert!(progress.finish(0, Some(0)));

    assert_eq!(progress.floor(2), 2);
}

#[test]
fn a_used_byte_budget_is_as_a_full_window_and_one_message_goes_out_however_large() {
    let mut progress = Progress::new(0);
    attach(&mut progress, 10, &[], &[]);
    assert_eq!(progress.take_at_head(0, sent(5 * IN_FLIGHT_BYTES)), NEW);
    assert_eq!(progress.take_at_head(1, sent(1)), Verdict::Wait);
    assert_eq!((progress.mode(), progress.wanted_from()), (Mode::Behind, None));

    progress.finish(0, Some(0));

    assert_eq!(progress.wanted_from(), Some(1));
    assert_eq!(progress.take_behind(1, sent(IN_FLIGHT_BYTES - 1)), NEW);
    assert_eq!(progress.take_behind(2, sent(IN_FLIGHT_BYTES - 1)), NEW, "below the budget one more goes");
    assert_eq!(progress.take_behind(3, sent(1)), Verdict::Wait);
}

#[test]
fn what_is_handed_out_again_counts_and_what_a_receiver_keeps_counts_where_it_is_known() {
    let mut progress = Progress::new(0);
    attach(&mut progress, 10, &[], &[]);
    for offset in 0..2 {
        assert_eq!(progress.take_at_head(offset, sent(IN_FLIGHT_BYTES - 1)), NEW);
    }

    attach(&mut progress, 10, &[], &[1]);
    assert_eq!(in_flight_bytes(&progress), IN_FLIGHT_BYTES - 1);
    assert_eq!(progress.take_behind(0, sent(1)), AGAIN);
    assert_eq!(progress.take_at_head(2, sent(1)), Verdict::Wait);

    progress.detach(0);
    attach(&mut progress, 10, &[], &[1]);
    assert_eq!(in_flight_bytes(&progress), 0, "not known any more");
    assert_eq!(progress.take_behind(0, sent(IN_FLIGHT_BYTES)), AGAIN);
    assert!(progress.finish(1, Some(0)));
    assert_eq!(in_flight_bytes(&progress), IN_FLIGHT_BYTES);
}

#[test]
fn the_trim_floor_is_a_lower_bound_of_every_restored_cursor() {
    let stored = StoredCursor::plain(Cursor::restore(10, [3, 8]), true);

    assert_eq!(Progress::restore(&stored, 5).floor(20), 8);
    assert_eq!(Progress::restore(&stored, 15).floor(20), 20);
    assert_eq!(Progress::restore(&StoredCursor { tail: false, ..stored }, 15).floor(20), 15);
}

#[test]
fn receivers_take_turns_and_one_without_room_is_left_out() {
    let mut progress = Progress::new(0);
    for (client_id, window) in [("a", 9), ("b", 1), ("c", 9)] {
        progress.attach(ReceiverStart { id: &id(client_id), window, done: &[], in_flight: &[] }, 0);
    }

    let served = [0, 1, 2, 3, 4, 5].map(|offset| match progress.take_at_head(offset, sent(1)) {
        Verdict::HandOut { receiver, .. } => progress.receivers().id(receiver).unwrap().client_id.to_string(),
        Verdict::Wait | Verdict::Pass => panic!("there is room"),
    });

    assert_eq!(served.concat(), "abcaca");
}

#[test]
fn what_a_receiver_leaves_goes_to_the_others_first_and_its_late_acknowledgement_does_not_count_there() {
    let mut progress = Progress::new(0);
    for client_id in ["a", "b"] {
        progress.attach(ReceiverStart { id: &id(client_id), window: 9, done: &[], in_flight: &[] }, 0);
    }
    let [a, b] = ["a", "b"].map(|client_id| progress.receivers().slot(&id(client_id)).unwrap());
    for offset in 0..4 {
        progress.take_at_head(offset, sent(1));
    }
    let of_b: Vec<_> = [0, 1, 2, 3].into_iter().filter(|offset| !progress.finish(*offset, Some(a))).collect();
    assert_eq!(of_b.len(), 2, "what the other one has is not acknowledged");

    progress.detach(b);

    assert_eq!(progress.take_at_head(4, sent(1)), Verdict::Wait);
    let again = Verdict::HandOut { receiver: a, redelivery: true };
    assert_eq!(progress.take_behind(of_b[0], sent(1)), again);
    assert!(!progress.finish(of_b[0], None), "the late acknowledgement of a message that another one has");
    assert!(progress.finish(of_b[1], None), "nobody else has it yet");
    assert_eq!(progress.take_behind(4, sent(1)), Verdict::HandOut { receiver: a, redelivery: false });
}
