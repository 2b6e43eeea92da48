//! Selects the route of a buffered message. A route is identified by its filter.
//!
//! A message belongs to the filter that matched it when it was published. If the bridge still has that filter, its
//! current route applies. Otherwise the last definition of the removed route applies.

use super::history::Generation;
use crate::bridge::Plan;
use crate::outlet::Outlet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tidemill_contract::bridges::{Bridge, OutRoute};
use tidemill_core::message::Message;
use tidemill_mapping::{KafkaRecord, Mapping, MqttRoute, Source, Unmappable};
use tidemill_streams::owner::buffer::Buffered;

pub(crate) struct Routes {
    /// Those of the plan, followed by those that only removed routes use.
    pub(super) outlets: Vec<Arc<Outlet>>,
    /// Set when the buffer has no more messages of previous routes.
    pub(super) is_drained: AtomicBool,
    /// Oldest first. The last one is current.
    tables: Vec<Table>,
}

struct Table {
    until_ms: u64,
    out: Vec<OutRoute>,
    mapping: Mapping,
    /// An index into [`Routes::outlets`] for each topic of the mapping.
    outlets: Vec<usize>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TopicState {
    Usable,
    Unknown,
    Unusable,
}

/// Why a message cannot be sent now.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum Obstacle<'a> {
    #[error("the route is held")]
    Held,
    #[error("no route matches the topic; add a route for it")]
    NoRoute,
    #[error("Kafka topic {0} is missing or not usable")]
    Unusable(&'a str),
    #[error("Kafka has not described the topic yet")]
    Unknown,
}

impl Table {
    fn position(&self, message: &Message) -> Option<usize> {
        self.mapping.filters().position(|(filter, _)| filter.matches(&message.topic))
    }
}

impl Routes {
    pub(super) fn new(plan: &Plan, previous: &[Generation]) -> Self {
        let (current, mut outlets) = (&plan.definition.out, plan.outlets.clone());
        let mut outlet_of = |topic: &String| {
            outlets.iter().position(|outlet| outlet.topic() == topic).unwrap_or_else(|| {
                outlets.push(Outlet::new(topic));
                outlets.len() - 1
            })
        };
        let updated =
            |old: &OutRoute| current.iter().find(|new| new.filter == old.filter).unwrap_or(old).clone();
        let all = previous.iter().map(|(until_ms, out)| (*until_ms, out)).chain([(u64::MAX, current)]);
        let tables = all.filter_map(|(until_ms, out)| {
            let bridge = Bridge { out: out.iter().map(updated).collect(), ..plan.definition.clone() };
            let mapping = Mapping::compile(&bridge).ok()?;
            let outlets = mapping.topics().iter().map(&mut outlet_of).collect();
            Some(Table { until_ms, out: bridge.out, mapping, outlets })
        });
        let tables = tables.collect();
        Self { outlets, is_drained: AtomicBool::new(false), tables }
    }

    /// Brokers apply a config at different times, so the other tables are also searched.
    fn find(&self, message: &Message) -> Option<(&Table, usize)> {
        let first = if self.is_drained.load(Ordering::Relaxed) { self.tables.len() - 1 } else { 0 };
        let tables = &self.tables[first..];
        let (earlier, later) =
            tables.split_at(tables.partition_point(|table| table.until_ms <= message.publish_time_ms));
        later.iter().chain(earlier.iter().rev()).find_map(|table| Some((table, table.position(message)?)))
    }

    pub(crate) fn to_mqtt(&self, message: &Message) -> Option<&MqttRoute> {
        self.find(message).and_then(|(table, index)| table.mapping.to_mqtt.get(index))
    }

    /// The topic of the record is an index into [`Self::outlets`].
    pub(super) fn map_to_kafka(
        &self,
        Buffered { message, username, timestamp }: &Buffered,
    ) -> Result<KafkaRecord, Unmappable> {
        let (table, _) = self.find(message).ok_or(Unmappable::NoRoute)?;
        let route = table.mapping.route(&message.topic).ok_or(Unmappable::NoRoute)?;
        let mut record = route.map(&Source::new(message, username.as_ref(), Some(timestamp.0)))?;
        record.topic = table.outlets[record.topic];
        Ok(record)
    }

    /// The state of each outlet. A single topic delays no other one, so its messages wait in its outlet.
    pub(super) fn topic_states(&self) -> Vec<TopicState> {
        let state = |outlet: &Arc<Outlet>| match outlet.layout() {
            None if self.outlets.len() == 1 => TopicState::Usable,
            None if outlet.is_unusable.load(Ordering::Relaxed) => TopicState::Unusable,
            None => TopicState::Unknown,
            Some(_) => TopicState::Usable,
        };
        self.outlets.iter().map(state).collect()
    }

    pub(super) fn obstacle(&self, buffered: &Buffered, topics: &[TopicState]) -> Option<Obstacle<'_>> {
        let Some((table, index)) = self.find(&buffered.message) else { return Some(Obstacle::NoRoute) };
        // A removed route cannot be edited, so the current route of the topic holds and releases its messages.
        let current = self.tables.last()?;
        let successor =
            if std::ptr::eq(table, current) { Some(index) } else { current.position(&buffered.message) };
        match successor {
            Some(index) if current.out[index].held => return Some(Obstacle::Held),
            None if table.out[index].held => return Some(Obstacle::NoRoute),
            Some(_) | None => {}
        }
        if table.outlets.iter().all(|outlet| topics[*outlet] == TopicState::Usable) {
            return None;
        }
        let outlet = self.map_to_kafka(buffered).ok()?.topic;
        match topics[outlet] {
            TopicState::Usable => None,
            TopicState::Unknown => Some(Obstacle::Unknown),
            TopicState::Unusable => Some(Obstacle::Unusable(self.outlets[outlet].topic())),
        }
    }
}
