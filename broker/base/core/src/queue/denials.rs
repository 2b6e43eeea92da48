//! Keeps denied messages out of the backlog of an offline session, where they would displace allowed messages.
//!
//! This does not enforce the ACL. The host checks every delivery.

use crate::message::Message;
use crate::partition::Offset;
use bytestring::ByteString;
use std::fmt::Debug;
use std::ops::Range;
use std::sync::Arc;

/// The ACL of the owner's broker.
pub trait OfflineAcl: Debug + Send + Sync {
    /// `None` if the permissions of the session are unknown until its client connects.
    fn filter(
        self: Arc<Self>,
        client_id: &ByteString,
        user: Option<&ByteString>,
    ) -> Option<Arc<dyn OfflineFilter>>;
}

/// One version of the ACL for one session.
pub trait OfflineFilter: Debug + Send + Sync {
    /// False after the ACL may have changed.
    fn is_current(&self) -> bool;
    /// Whether every possible connection of the session is denied the message. The result never changes.
    fn denies(&self, message: &Message) -> bool;
    /// Counts a denied message as dropped.
    fn report(&self, message: &Message);
}

/// Creates the filter of a client ID.
pub(crate) type FilterSource<'a> = &'a dyn Fn(&ByteString) -> Option<Arc<dyn OfflineFilter>>;

/// The latest records that a queue has filtered. It is not stored. A catch-up read passes other denied records to the
/// host, so the backlog count can be too low until the next mark, but no allowed message is dropped for them.
#[derive(Debug, Clone)]
pub(super) struct Denials {
    filter: Arc<dyn OfflineFilter>,
    offsets: Range<Offset>,
    /// A later record was not filtered, so `offsets` cannot grow.
    is_closed: bool,
}

impl Denials {
    /// Filters a record at the head. Returns whether it is dropped. `create` replaces a missing or outdated filter.
    pub(super) fn apply(
        denials: &mut Option<Box<Self>>,
        offset: Offset,
        message: &Message,
        create: impl FnOnce() -> Option<Arc<dyn OfflineFilter>>,
    ) -> bool {
        if denials.as_ref().is_none_or(|denials| denials.is_closed || !denials.filter.is_current()) {
            *denials =
                create().map(|filter| Box::new(Self { filter, offsets: offset..offset, is_closed: false }));
        }
        let Some(denials) = denials.as_mut().filter(|denials| denials.filter.denies(message)) else {
            return false;
        };
        denials.offsets.end = offset + 1;
        denials.filter.report(message);
        true
    }

    pub(super) fn close(&mut self) {
        self.is_closed = true;
    }

    /// Whether [`Self::apply`] has dropped this record.
    pub(super) fn contains(&self, offset: Offset, message: &Message) -> bool {
        self.offsets.contains(&offset) && self.filter.denies(message)
    }
}
