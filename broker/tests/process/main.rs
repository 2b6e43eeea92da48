//! Tests that start the broker as a process.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use tidemill_testkit::{client, http, message};

mod process;
#[path = "../common/steps.rs"]
mod steps;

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
