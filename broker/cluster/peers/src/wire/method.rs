//! The methods that a request can name.

use crate::peer::lane::OnCongestion;

/// The part of the broker that serves a method. It determines the receiver's limits and the lane of the response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Service {
    /// The owner of a partition group.
    Owner,
    /// The broker that has a client's connection.
    Host,
    /// The admin API and `$SYS`.
    Admin,
    Stream,
    /// The next owner of a partition group.
    HandOver,
    /// The copy of the retained messages.
    Retained,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Method {
    /// Part of the protocol.
    pub name: &'static str,
    pub service: Service,
    /// What happens to the request when the control lane is congested.
    pub on_congestion: OnCongestion,
}

impl Method {
    /// An `OwnerRequest` without a method of its own. See [`super::call`] for all methods of an owner.
    pub const OWNER: Self = Self::new("owner.request", Service::Owner, OnCongestion::Waits);
    pub const EXACTLY_ONCE: Self = Self::new("owner.exactly_once", Service::Owner, OnCongestion::Waits);
    /// The number of connections limits the size of this request.
    pub const REATTACH: Self = Self::new("owner.reattach", Service::Owner, OnCongestion::Unbounded);
    /// Closes the connection that a `ReceiverId` names. The response is empty.
    pub const TAKE_OVER: Self = Self::new("host.take_over", Service::Host, OnCongestion::Waits);
    /// The request and the response are JSON.
    pub const ADMIN_QUERY: Self = Self::new("admin.query", Service::Admin, OnCongestion::Shed);
    /// A `PeerCall`. See [`super::stream`] for the response.
    pub const STREAM: Self = Self::new("stream.request", Service::Stream, OnCongestion::Shed);
    pub const PREPARE: Self = Self::new("handover.prepare", Service::HandOver, OnCongestion::Waits);
    /// The response is the offset after the peer's last append to the retained log.
    pub const RETAINED_END: Self = Self::new("retained.end", Service::Retained, OnCongestion::Waits);

    /// All methods.
    pub const ALL: &'static [Self] = &[
        Self::OWNER,
        Self::EXACTLY_ONCE,
        Self::REATTACH,
        Self::TAKE_OVER,
        Self::ADMIN_QUERY,
        Self::STREAM,
        Self::PREPARE,
        Self::RETAINED_END,
    ];

    const fn new(name: &'static str, service: Service, on_congestion: OnCongestion) -> Self {
        Self { name, service, on_congestion }
    }

    pub(crate) fn named(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|method| method.name == name)
    }
}
