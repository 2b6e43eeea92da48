//! The values of the `reason` label for MQTT reason codes. They are a released interface, so they are listed
//! here and not derived from message text.

use tidemill_core::packet::ReasonCode;

/// The value of the `reason` label and of the `reason` log field for `code`.
#[must_use]
pub fn reason_label(code: ReasonCode) -> &'static str {
    match code {
        ReasonCode::SUCCESS => "success",
        ReasonCode::GRANTED_QOS_1 => "granted_qos_1",
        ReasonCode::GRANTED_QOS_2 => "granted_qos_2",
        ReasonCode::DISCONNECT_WITH_WILL => "disconnect_with_will_message",
        ReasonCode::NO_MATCHING_SUBSCRIBERS => "no_matching_subscribers",
        ReasonCode::NO_SUBSCRIPTION_EXISTED => "no_subscription_existed",
        ReasonCode::CONTINUE_AUTHENTICATION => "continue_authentication",
        ReasonCode::REAUTHENTICATE => "re-authenticate",
        ReasonCode::UNSPECIFIED_ERROR => "unspecified_error",
        ReasonCode::MALFORMED_PACKET => "malformed_packet",
        ReasonCode::PROTOCOL_ERROR => "protocol_error",
        ReasonCode::IMPLEMENTATION_SPECIFIC_ERROR => "implementation_specific_error",
        ReasonCode::UNSUPPORTED_PROTOCOL_VERSION => "unsupported_protocol_version",
        ReasonCode::CLIENT_IDENTIFIER_NOT_VALID => "client_identifier_not_valid",
        ReasonCode::BAD_USER_NAME_OR_PASSWORD => "bad_user_name_or_password",
        ReasonCode::NOT_AUTHORIZED => "not_authorized",
        ReasonCode::SERVER_UNAVAILABLE => "server_unavailable",
        ReasonCode::SERVER_BUSY => "server_busy",
        ReasonCode::BANNED => "banned",
        ReasonCode::SERVER_SHUTTING_DOWN => "server_shutting_down",
        ReasonCode::BAD_AUTHENTICATION_METHOD => "bad_authentication_method",
        ReasonCode::KEEP_ALIVE_TIMEOUT => "keep_alive_timeout",
        ReasonCode::SESSION_TAKEN_OVER => "session_taken_over",
        ReasonCode::TOPIC_FILTER_INVALID => "topic_filter_invalid",
        ReasonCode::TOPIC_NAME_INVALID => "topic_name_invalid",
        ReasonCode::PACKET_IDENTIFIER_IN_USE => "packet_identifier_in_use",
        ReasonCode::PACKET_IDENTIFIER_NOT_FOUND => "packet_identifier_not_found",
        ReasonCode::RECEIVE_MAXIMUM_EXCEEDED => "receive_maximum_exceeded",
        ReasonCode::TOPIC_ALIAS_INVALID => "topic_alias_invalid",
        ReasonCode::PACKET_TOO_LARGE => "packet_too_large",
        ReasonCode::MESSAGE_RATE_TOO_HIGH => "message_rate_too_high",
        ReasonCode::QUOTA_EXCEEDED => "quota_exceeded",
        ReasonCode::ADMINISTRATIVE_ACTION => "administrative_action",
        ReasonCode::PAYLOAD_FORMAT_INVALID => "payload_format_invalid",
        ReasonCode::RETAIN_NOT_SUPPORTED => "retain_not_supported",
        ReasonCode::QOS_NOT_SUPPORTED => "qos_not_supported",
        ReasonCode::USE_ANOTHER_SERVER => "use_another_server",
        ReasonCode::SERVER_MOVED => "server_moved",
        ReasonCode::SHARED_SUBSCRIPTIONS_NOT_SUPPORTED => "shared_subscriptions_not_supported",
        ReasonCode::CONNECTION_RATE_EXCEEDED => "connection_rate_exceeded",
        ReasonCode::MAXIMUM_CONNECT_TIME => "maximum_connect_time",
        ReasonCode::SUBSCRIPTION_IDENTIFIERS_NOT_SUPPORTED => "subscription_identifiers_not_supported",
        ReasonCode::WILDCARD_SUBSCRIPTIONS_NOT_SUPPORTED => "wildcard_subscriptions_not_supported",
        _ => "unknown",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn every_named_reason_code_has_its_own_label() {
        let unnamed = ReasonCode(u8::MAX);
        let mut labels = BTreeSet::from([reason_label(unnamed)]);

        for code in (0..=u8::MAX).map(ReasonCode).filter(|code| code.name() != unnamed.name()) {
            assert!(labels.insert(reason_label(code)), "{code}");
        }
    }
}
