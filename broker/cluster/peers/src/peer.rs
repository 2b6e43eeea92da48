//! Links to the other brokers: mutual TLS, one connection for each of the two lanes, heartbeat, credit, reconnection.
//!
//! Of two members, the one with the lower name dials both lanes; the other accepts. A link is up when both lanes have
//! exchanged `Hello`, and ends when the first of them ends. Frames are passed to a [`LinkHandler`] on the reader's
//! task, which must not wait: so data does not hold up control frames, and one slow client does not hold up a whole
//! peer.

pub mod end;
pub mod handshake;
mod heartbeat;
pub mod lane;
pub mod link;
pub mod mesh;
pub(crate) mod pending;
pub mod table;
pub mod tls;
mod writer;

use super::wire::deliver::Forward;
use super::wire::{Body, WireError};
use end::LinkEnd;
use link::Link;
use std::sync::Arc;

/// What a broker reports about its clients in each ping.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ClientLoad {
    /// `None` until the broker has reported it.
    pub connections: Option<u64>,
    pub is_draining: bool,
}

/// What the rest of the broker does with links and their frames. Nothing here may wait.
pub trait LinkHandler: Send + Sync + 'static {
    /// The link is up; no frame of it was handled yet.
    fn link_up(&self, link: &Arc<Link>);

    /// A frame of the control lane, in order.
    ///
    /// # Errors
    ///
    /// [`WireError`] when the peer must not have sent it; the link is broken.
    fn handle_control(&self, link: &Arc<Link>, body: Body) -> Result<(), WireError>;

    /// Takes all of `forwards`, which arrived together and in this order.
    ///
    /// # Errors
    ///
    /// As [`Self::handle_control`].
    fn handle_forwards(&self, link: &Arc<Link>, forwards: &mut Vec<Forward>) -> Result<(), WireError>;

    /// Any other frame of the data lane, in order with the forwards.
    ///
    /// # Errors
    ///
    /// As [`Self::handle_control`].
    fn handle_data(&self, link: &Arc<Link>, body: Body) -> Result<(), WireError>;

    /// All data frames of this link up to `sequence` were handled.
    fn data_processed(&self, link: &Arc<Link>, sequence: u64);

    /// Whether the log's storage answers this broker; peers are told with each ping.
    fn reaches_log(&self) -> bool;

    /// The load that the next ping reports.
    fn client_load(&self) -> ClientLoad;

    /// Called four times a second while the link is up, to check deadlines.
    fn tick(&self, link: &Arc<Link>);

    /// The link is down; no frame of it is handled afterwards.
    fn link_down(&self, link: &Arc<Link>, end: &LinkEnd);
}
