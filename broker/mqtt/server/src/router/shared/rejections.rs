//! Stops the redistribution of an in-memory message on which the members of a shared subscription disconnect.

use super::{Router, ShareGroup};
use crate::router::{Publisher, RouteCache};
use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use tidemill_core::attach::group::queue_of;
use tidemill_core::message::Message;
use tidemill_core::message::rejectable::REJECTIONS_MAX;
use tidemill_core::queue::partition::dead_letters::has_dead_letter_reason;
use tidemill_core::queue::{dead_letter, limits};
use tidemill_core::shared::LostDelivery;
use tidemill_metrics::DropReason;
use tidemill_runtime::clock::unix_ms;

/// Messages that one group tracks. At the limit, the count of the least recently returned message is reset.
const TRACKED_MAX: usize = 1_024;

/// The failed deliveries of rejectable messages.
#[derive(Default)]
pub(super) struct Rejections(VecDeque<(Weak<Message>, u8)>);

impl Rejections {
    fn count(&mut self, message: &Arc<Message>) -> u8 {
        let index = self.0.iter().position(|(known, _)| known.as_ptr() == Arc::as_ptr(message));
        let count =
            index.and_then(|index| self.0.remove(index)).map_or(1, |(_, count)| count.saturating_add(1));
        self.0.retain(|(known, _)| known.strong_count() > 0);
        self.0.truncate(TRACKED_MAX - 1);
        self.0.push_front((Arc::downgrade(message), count));
        count
    }
}

impl Router {
    /// Counts a failed delivery of the first rejectable message of a disconnected member. At the limit, removes it from
    /// `lost` and publishes its dead letter.
    pub(crate) fn remove_rejected(&self, lost: &mut Vec<LostDelivery>, is_v5: bool, topic_template: &str) {
        let Some(index) = lost.iter().position(|one| one.message.is_rejectable(is_v5)) else { return };
        let Some(group) = self.shared.index.lock().by_id(lost[index].share) else { return };
        if group.rejections.lock().count(&lost[index].message) >= REJECTIONS_MAX {
            self.drop_rejected(&group, &lost.remove(index).message, topic_template);
        }
    }

    fn drop_rejected(&self, group: &ShareGroup, message: &Message, topic_template: &str) {
        self.metrics.report_group_drop(group.name(), message, DropReason::SharedMemberLost);
        let (queue, reason) = (queue_of(group.target()), limits::DropReason::MaxDeliveries);
        let letter = dead_letter::build(
            topic_template,
            &queue,
            &message.with_acceptable_properties(),
            reason,
            unix_ms(),
        );
        if let Some(letter) = letter.filter(|_| !has_dead_letter_reason(message)) {
            drop(self.publish_internal(&Arc::new(letter), None, &mut RouteCache::new(Publisher::Other)));
        }
    }
}
