//! Users and rights: reads password files, tokens and rules, and decides. Text, time and salts come in as arguments.

pub mod call;
pub mod client;
mod emqx;
pub mod expectation;
pub mod hash;
mod index;
pub mod known;
pub mod mosquitto;
mod name_regex;
pub mod password_file;
pub mod policy;
pub mod reach;
pub mod rules;
pub mod stored_user;
mod template;
pub mod token;
pub mod warnings;
