//! Users and rights: reads password files, tokens and rules, and decides. Text, time and salts come in as arguments.

pub mod hash;
