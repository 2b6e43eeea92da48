//! Derives the missing Kafka ACL permission from an authorization error.

/// What to tell when Kafka refuses something with `reason` for want of the right to do `operation` on `topic`, both as ACLs
/// call them. `None` if it refuses for something else.
///
/// It looks at the text because some refusals come from the client library only so.
#[must_use]
pub fn missing_right(reason: &str, operation: &str, topic: &str) -> Option<String> {
    let reason = reason.to_lowercase();
    if !reason.contains("authorization failed") {
        return None;
    }
    let right = match reason.contains("transactional") {
        true => "Write on its transactional ids".to_owned(),
        false => format!("{operation} on topic {topic}"),
    };
    Some(format!("the Kafka user is not authorized: it needs {right} (see docs/stores/kafka.md)"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use rdkafka::error::{KafkaError, RDKafkaErrorCode};

    #[test]
    fn a_missing_right_is_named_as_acls_call_it() {
        let told = |code, operation| {
            missing_right(&KafkaError::MessageProduction(code).to_string(), operation, "mq.log")
        };

        let on_topic = told(RDKafkaErrorCode::TopicAuthorizationFailed, "Read").unwrap();
        assert!(on_topic.contains("it needs Read on topic mq.log"), "{on_topic}");
        // Kafka asks for the right to write to any topic before the first record.
        let on_any = told(RDKafkaErrorCode::ClusterAuthorizationFailed, "Write").unwrap();
        assert!(on_any.contains("it needs Write on topic mq.log"), "{on_any}");
        let on_id = told(RDKafkaErrorCode::TransactionalIdAuthorizationFailed, "Write").unwrap();
        assert!(on_id.contains("it needs Write on its transactional ids"), "{on_id}");
        assert_eq!(told(RDKafkaErrorCode::NotLeaderForPartition, "Write"), None);
    }
}
