//! Kafka, and the certificate authority of each cluster.

pub mod authority;
pub mod aws_identity;
pub mod kafka;
pub mod kafka_access;
