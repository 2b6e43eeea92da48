//! Tests that start the broker as a process.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

#[path = "../fixture/client.rs"]
mod client;
#[path = "../fixture/http.rs"]
mod http;
#[path = "../fixture/message.rs"]
mod message;
#[path = "../fixture/process.rs"]
mod process;

mod database_startup;
mod listeners;
mod log_process;
mod released_data;
mod retained_restart;
mod retained_resume;
mod standalone_expiry;
mod standalone_process;
mod standalone_restart;
