//! Tests of MQTT and of the admin API, with one broker or three in the test process.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use tidemill_testkit::{client, http, message};

mod broker;
mod standalone;
#[path = "../common/steps.rs"]
mod steps;
mod tenant_quotas;
mod tenants;
mod worlds;

mod access;
mod admin_bans;
mod admin_clients;
mod admin_drops;
mod admin_explain;
mod admin_import;
mod admin_message_records;
mod admin_openapi;
mod admin_overview;
mod admin_retained;
mod admin_search;
mod admin_tls;
mod admin_traces;
mod admin_users;
mod cluster_mqtt;
mod flow_control;
mod packet_order;
mod spec_bursts;
mod spec_connect;
mod spec_malformed;
mod spec_properties;
mod spec_publish;
mod spec_qos2;
mod spec_rejectable;
mod spec_retained;
mod spec_shared;
mod spec_subscribe;
mod spec_sys;
mod spec_will;
mod standalone_bounds;
mod standalone_limits;
