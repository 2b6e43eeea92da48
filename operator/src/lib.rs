//! The Tidemill operator, as a library for its binary and tests.
//!
//! Each reconcile pass over a cluster is a straight line: `validate` (pure), `dereference` (all reads), `plan` and
//! `build` (pure), `apply` (all writes), `status`. Only the answers of Kafka are kept between passes, for some seconds.
//! Users take the same steps before the other objects: `users` decides, `reconcile/access` writes.

pub mod admin;
pub mod api_client;
pub mod clients;
pub mod controller;
pub mod election;
pub mod installation;
pub mod leases;
pub mod metrics;
