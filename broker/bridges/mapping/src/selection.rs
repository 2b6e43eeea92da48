//! Finds the first route whose filter and `when` accept a message, and runs it.

use crate::steps::Steps;
use crate::tenancy::LocalSide;
use crate::{HttpMessage, KafkaRecord, Mapping, Output, Results, Source, Unmappable};
use tidemill_core::message::Message;
use tidemill_core::topic::TopicFilter;

/// The index of the route that applies, and its results. `None` if no route applies.
pub type Routed<T> = Option<(usize, Result<Results<T>, Unmappable>)>;

impl Mapping {
    /// The index of the outbound route that applies.
    #[must_use]
    pub fn select(&self, source: &Source<'_>) -> Option<usize> {
        self.filters().zip(&self.out_steps).position(|((filter, _), steps)| {
            filter.matches(&source.message.topic)
                && steps.as_ref().is_none_or(|steps| self.local.read(source, |source| steps.accepts(source)))
        })
    }

    #[must_use]
    pub fn map_to_kafka(&self, source: &Source<'_>) -> Routed<KafkaRecord> {
        let filters = self.routes.iter().map(|route| &route.filter);
        run(filters.zip(&self.out_steps), &self.local, source, |index, source| {
            self.routes[index].build_record(source)
        })
    }

    #[must_use]
    pub fn map_to_mqtt(&self, source: &Source<'_>) -> Routed<Message> {
        let filters = self.to_mqtt.iter().map(|route| &route.filter);
        run(filters.zip(&self.out_steps), &self.local, source, |index, source| {
            self.to_mqtt[index].build(source)
        })
    }

    #[must_use]
    pub fn map_to_http(&self, source: &Source<'_>) -> Routed<HttpMessage> {
        let filters = self.to_http.iter().map(|route| &route.filter);
        run(filters.zip(&self.out_steps), &self.local, source, |index, source| {
            self.to_http[index].build(source)
        })
    }

    #[must_use]
    pub fn map_from_mqtt(&self, source: &Source<'_>) -> Routed<Message> {
        let filters = self.from_mqtt.iter().map(|route| &route.filter);
        run(filters.zip(&self.in_steps), &LocalSide::default(), source, |index, source| {
            self.from_mqtt[index].build(source)
        })
    }

    /// The sizes of the outbound results, for any kind of target.
    #[must_use]
    pub fn measure(&self, source: &Source<'_>) -> Routed<usize> {
        fn sizes<T: Output>(routed: Routed<T>) -> Routed<usize> {
            routed.map(|(index, results)| {
                (index, results.map(|all| Results::Several(all.iter().map(Output::size).collect())))
            })
        }
        sizes(self.map_to_kafka(source))
            .or_else(|| sizes(self.map_to_mqtt(source)))
            .or_else(|| sizes(self.map_to_http(source)))
    }
}

fn run<'a, T: Output>(
    routes: impl Iterator<Item = (&'a TopicFilter, &'a Option<Steps>)>,
    side: &LocalSide,
    source: &Source<'_>,
    build: impl Fn(usize, &Source<'_>) -> Result<T, Unmappable>,
) -> Routed<T> {
    for (index, (_, steps)) in
        routes.enumerate().filter(|(_, (filter, _))| filter.matches(&source.message.topic))
    {
        let build = |source: &Source<'_>| build(index, source);
        let Some(steps) = steps else { return Some((index, side.read(source, build).map(Results::One))) };
        if let Some(results) = side.read(source, |source| steps.run(source, build)).transpose() {
            return Some((index, results));
        }
    }
    None
}
