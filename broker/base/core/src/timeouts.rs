//! The timeouts whose order matters, from the shortest to the longest. The compiler checks that order.

use std::ops::Range;
use std::time::Duration;

/// A retained message is outdated if its publisher retained another one so many milliseconds later, at another broker.
/// The clocks of brokers differ by less. Beyond the end, a clock that was set back is the likelier cause.
pub const OVERTAKEN_MS: Range<u64> = 2_500..600_000;
/// How long a closing connection waits for its retained messages and for the outcome of its QoS 2 publishes.
/// This long after a takeover, it discards its remaining packets.
pub const CONNECTION_SETTLE: Duration = Duration::from_secs(4);
/// How long an owner waits for a host to close a replaced connection. In a cluster, it then counts as lost.
pub const OWNER_TAKEOVER: Duration = Duration::from_secs(5);
/// How long a host waits for a replaced connection to close, and a request for that waits for the host.
pub const HOST_TAKEOVER: Duration = Duration::from_secs(6);
/// How long an owner may take to respond. The wait for routes is added.
pub const OWNER_RESPONSE: Duration = Duration::from_secs(10);
/// How long a host waits for that response. The wait for routes is added.
pub const HOST_REQUEST: Duration = Duration::from_secs(15);

// If the next connection began before the appends of the previous one ended, its messages count as newer.
const _: () = assert!((OVERTAKEN_MS.start as u128) < CONNECTION_SETTLE.as_millis());
// A working host reports the messages in flight before the owner continues without them.
const _: () = assert!(CONNECTION_SETTLE.as_millis() < OWNER_TAKEOVER.as_millis());
// A response that reaches the owner in time means that the connection is closed.
const _: () = assert!(OWNER_TAKEOVER.as_millis() < HOST_TAKEOVER.as_millis());
// A CONNECT succeeds although the host of the previous connection does not respond.
const _: () = assert!(OWNER_TAKEOVER.as_millis() < OWNER_RESPONSE.as_millis());
// A host does not abandon a request that the owner can still grant.
const _: () = assert!(OWNER_RESPONSE.as_millis() < HOST_REQUEST.as_millis());
