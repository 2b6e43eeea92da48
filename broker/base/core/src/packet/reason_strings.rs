//! The MQTT 5.0 reason strings that this broker sends with each reason code.

use super::ReasonCode;
use bytestring::ByteString;

/// The packet that has the reason string.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Answer {
    ConnAck,
    /// PUBACK or PUBREC.
    Publish,
    /// The string is about one entry of the SUBSCRIBE.
    SubAck,
    Disconnect,
}

/// The reason string for `reason`. `None` if it is not a failure, or if there is nothing to add to the code's name.
#[must_use]
pub fn reason_string(answer: Answer, reason: ReasonCode) -> Option<ByteString> {
    let words = match answer {
        Answer::ConnAck => of_connack(reason),
        Answer::Publish => of_publish(reason),
        Answer::SubAck => of_suback(reason),
        Answer::Disconnect => of_disconnect(reason),
    };
    words.map(ByteString::from_static)
}

fn of_connack(reason: ReasonCode) -> Option<&'static str> {
    Some(match reason {
        ReasonCode::NOT_AUTHORIZED => "the session belongs to another user",
        ReasonCode::SERVER_UNAVAILABLE => {
            "the broker is temporarily unavailable for this client ID; try again"
        }
        ReasonCode::SERVER_BUSY => "another connection with this client ID took precedence",
        ReasonCode::BAD_AUTHENTICATION_METHOD => "this listener does not accept the Authentication Method",
        ReasonCode::TOPIC_NAME_INVALID => {
            "the will topic is in $SYS, refers to a stream, or has too many levels"
        }
        ReasonCode::QUOTA_EXCEEDED => {
            "the client ID is too long for a persistent session, or the will is too large"
        }
        ReasonCode::PAYLOAD_FORMAT_INVALID => "the will payload is marked as UTF-8 but is not valid UTF-8",
        ReasonCode::RETAIN_NOT_SUPPORTED => "retained wills are not supported",
        ReasonCode::QOS_NOT_SUPPORTED => "QoS 2 wills are not supported",
        _ => return None,
    })
}

fn of_publish(reason: ReasonCode) -> Option<&'static str> {
    Some(match reason {
        ReasonCode::TOPIC_NAME_INVALID => "the topic is in $SYS, refers to a stream, or has too many levels",
        ReasonCode::PAYLOAD_FORMAT_INVALID => "the payload is marked as UTF-8 but is not valid UTF-8",
        ReasonCode::QUOTA_EXCEEDED => "a broker limit was reached",
        ReasonCode::NOT_AUTHORIZED => "the client is not authorized to publish this message",
        _ => return None,
    })
}

fn of_suback(reason: ReasonCode) -> Option<&'static str> {
    Some(match reason {
        ReasonCode::UNSPECIFIED_ERROR => "a broker or the authorization service did not respond in time",
        ReasonCode::NOT_AUTHORIZED => "the client is not authorized for all topics that match this filter",
        ReasonCode::TOPIC_FILTER_INVALID => "the filter has too many levels",
        ReasonCode::QUOTA_EXCEEDED => {
            "the session has reached its subscription limit, the filter is too long, or it has changed too often since the oldest queued message"
        }
        ReasonCode::SHARED_SUBSCRIPTIONS_NOT_SUPPORTED => "shared subscriptions are not supported",
        _ => return None,
    })
}

fn of_disconnect(reason: ReasonCode) -> Option<&'static str> {
    Some(match reason {
        ReasonCode::UNSPECIFIED_ERROR => "the broker cannot continue to serve this connection",
        ReasonCode::PROTOCOL_ERROR => "the packet is unexpected or violates the protocol",
        ReasonCode::IMPLEMENTATION_SPECIFIC_ERROR => "messages from another broker may have been lost",
        ReasonCode::NOT_AUTHORIZED => {
            "the client is no longer authorized for a shared subscription or its session"
        }
        ReasonCode::SERVER_BUSY => "the authorization service is not responding",
        ReasonCode::SERVER_SHUTTING_DOWN => "the broker is shutting down",
        ReasonCode::USE_ANOTHER_SERVER => {
            "the cluster is rebalancing connections; reconnect to the same address"
        }
        ReasonCode::KEEP_ALIVE_TIMEOUT => "no packet was received within 1.5 times the keep alive interval",
        ReasonCode::SESSION_TAKEN_OVER => "a newer connection uses the same client ID",
        ReasonCode::TOPIC_NAME_INVALID => "the topic is in $SYS, refers to a stream, or has too many levels",
        ReasonCode::RECEIVE_MAXIMUM_EXCEEDED => {
            "the number of unacknowledged publishes exceeds the receive maximum"
        }
        ReasonCode::TOPIC_ALIAS_INVALID => "the topic alias exceeds the topic alias maximum in CONNACK",
        ReasonCode::PACKET_TOO_LARGE => "a response exceeds the client's maximum packet size",
        ReasonCode::QUOTA_EXCEEDED => {
            "a limit was reached: the client reads too slowly, or a message is too large to store"
        }
        ReasonCode::PAYLOAD_FORMAT_INVALID => "the payload is marked as UTF-8 but is not valid UTF-8",
        ReasonCode::RETAIN_NOT_SUPPORTED => "retained messages are not supported",
        ReasonCode::QOS_NOT_SUPPORTED => "QoS 2 is not supported",
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_did_not_fail_needs_no_words_and_a_failure_has_those_of_its_packet() {
        for answer in [Answer::ConnAck, Answer::Publish, Answer::SubAck, Answer::Disconnect] {
            for code in 0..0x80 {
                assert_eq!(reason_string(answer, ReasonCode(code)), None);
            }
        }
        let words = |answer| reason_string(answer, ReasonCode::QUOTA_EXCEEDED).unwrap();
        assert_ne!(words(Answer::SubAck), words(Answer::Disconnect));
    }
}
