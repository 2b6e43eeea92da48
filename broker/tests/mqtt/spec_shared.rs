//! Shared subscriptions (MQTT 5.0 section 4.8.2) over real sockets, in the versions that support them.

mod delivery;
mod grammar;
mod loss;
mod persistent;

mod strategies;
mod world;
