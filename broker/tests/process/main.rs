//! Tests that start the broker as a process.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use tidemill_testkit::http;

// `released_data` adds methods to `Client`, so the type must belong to this crate.
#[allow(dead_code, unreachable_pub, reason = "a module of the test kit")]
#[path = "../../../e2e/testkit/src/client.rs"]
mod client;
#[allow(dead_code, unreachable_pub, reason = "a module of the test kit")]
#[path = "../../../e2e/testkit/src/message.rs"]
mod message;
mod process;

mod database_startup;
mod listeners;
mod log_process;
mod qos2_restart;
mod released_data;
mod retained_restart;
mod retained_resume;
mod standalone_expiry;
mod standalone_process;
mod standalone_restart;
