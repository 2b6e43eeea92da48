//! Decides when to request the retained messages again at QoS 0, because a full remote queue may have dropped some.

use tidemill_core::packet::QoS;

/// Slightly less than the default of `max_queued_messages` in Mosquitto.
const QUEUE_MESSAGES: usize = 900;

#[derive(Default)]
pub(super) struct SecondRequest {
    state: State,
    /// The QoS 1 and 2 messages of this connection.
    messages: usize,
    has_retained: bool,
}

#[derive(Default, Clone, Copy, PartialEq, Eq)]
enum State {
    #[default]
    Counting,
    Due,
    Unanswered,
    Done,
}

impl SecondRequest {
    /// Some brokers close the connection after a denied SUBSCRIBE, so the next connection omits the request.
    pub(super) fn connected(&mut self) {
        self.state = if self.state == State::Unanswered { State::Done } else { State::Counting };
        self.messages = 0;
    }

    pub(super) fn received(&mut self, qos: QoS, retain: bool) {
        self.messages += usize::from(qos != QoS::AtMostOnce && self.state == State::Counting);
        self.has_retained |= retain;
    }

    pub(super) fn answered(&mut self) {
        if self.state == State::Unanswered {
            self.state = State::Done;
        }
    }

    /// Call it while no request is pending. Returns whether to send the request now.
    pub(super) fn advance(&mut self, is_replaying: bool, is_drained: bool) -> bool {
        self.state = match self.state {
            State::Counting if is_replaying => State::Counting,
            State::Counting if self.messages >= QUEUE_MESSAGES => State::Due,
            // QoS 0 would overtake the older values in the remote queue.
            State::Due if self.has_retained && is_drained => State::Unanswered,
            State::Due => State::Due,
            State::Counting | State::Unanswered | State::Done => State::Done,
        };
        self.state == State::Unanswered
    }
}

/// Another filter for the topics below `filter`. The same filter would lower the QoS of the route.
pub(super) fn similar_filter(filter: &str) -> String {
    filter.strip_suffix('#').map_or_else(|| format!("{filter}/#"), |parent| format!("{parent}+/#"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_large_backlog_causes_a_request_and_a_disconnect_does_not_repeat_it() {
        let mut request = SecondRequest::default();
        for (messages, retain, is_sent) in [
            (1_000, false, false),
            (10, true, false),
            (1_000, false, true),
            (1_000, true, false),
            (1_000, true, true),
        ] {
            request.connected();
            (0..messages).for_each(|_| request.received(QoS::AtLeastOnce, retain));
            assert!(!(0..3).any(|_| request.advance(true, true)));
            assert!(!(0..3).any(|_| request.advance(false, false)));
            assert_eq!(request.advance(false, true), is_sent);
        }
    }
}
