//! QoS 2 in both directions, and packet ids after a reconnect, over real sockets. Clause numbers are those of MQTT 5.0;
//! 3.1.1 has the same rules under other numbers.

mod inbound;
mod outbound;
mod resume;
