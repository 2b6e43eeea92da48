//! The queues of one partition, with their subscriptions and progress. Each record is matched once against all
//! subscriptions, so it causes no work for queues that do not match.

pub mod backlog;
pub mod dead_letter;
pub mod denials;
pub mod limits;
pub mod partition;
pub mod progress;
pub mod queue_index;
pub mod receivers;
mod sharing;
mod sorted;
pub mod subscription;
pub mod versions;

/// Bytes in flight at one receiver from which on it gets nothing more, as if its window were full. Below that the next
/// message goes out whatever its size, so a receiver has at most this much and one message, and large messages go out
/// one at a time.
pub const IN_FLIGHT_BYTES: usize = 1 << 20;
