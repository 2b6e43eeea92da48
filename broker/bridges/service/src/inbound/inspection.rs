//! Follows the partitions of a topic, and finds the offsets at which they start or continue.

use super::clients::Source;
use super::positions::Positions;
use super::reader::Fetch;
use super::route::{Definition, Route, State};
use super::start::{self, Found};
use std::collections::BTreeMap;
use std::time::Duration;
use tidemill_kafka::{OffsetClient, OffsetError, Offsets, epoch_ends};
use tidemill_metrics::IncidentKind;

const INTERVAL: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

pub(super) async fn run(route: &Route) {
    loop {
        let error = match route.definition() {
            Some(definition) => inspect(route, &definition).await.err(),
            None => None,
        };
        let has_failed = error.is_some();
        route.update(|state| state.inspection_error = error);
        if has_failed {
            tokio::time::sleep(RETRY_INTERVAL).await;
        } else {
            drop(tokio::time::timeout(INTERVAL, route.inspect_now.notified()).await);
        }
    }
}

async fn inspect(route: &Route, definition: &Definition) -> Result<(), String> {
    // These errors precede the description, so it shows whether a recreated topic has caused them.
    let out_of_range: Offsets = (route.state.lock().readers.all.iter())
        .filter(|(_, reader)| reader.fetch == Fetch::OutOfRange)
        .map(|(partition, reader)| (*partition, reader.fetched))
        .collect();
    let source = route.connection.open(route, definition).await;
    route.update(|state| state.source = source.as_ref().ok().cloned());
    let source = source?;
    let completed = complete_slots(route, definition, &source).await;
    let reset = reset_positions(route, &source, out_of_range).await;
    completed.and(reset)
}

/// Gives each partition of this broker a position.
async fn complete_slots(route: &Route, definition: &Definition, source: &Source) -> Result<(), String> {
    let (layout, is_paused) = (&source.layout, definition.is_paused());
    let (mut needs, mut requests) = (Vec::new(), BTreeMap::new());
    for (&number, slot) in &route.state.lock().slots {
        let Some(need) = slot.need(layout, is_paused) else { continue };
        needs.push((number, need));
        let known = slot.current.as_ref().filter(|positions| positions.apply_to(layout));
        for partition in slot.partitions(layout) {
            requests
                .insert(partition, (need, known.is_some_and(|known| known.offsets.contains_key(&partition))));
        }
    }
    let Found { offsets: found, ignored } =
        start::find(route, definition, source, requests).await.map_err(|error| error.to_string())?;
    // The route may have been paused during the requests.
    let is_paused = route.definition().is_none_or(|definition| definition.is_paused());
    route.update(|State { slots, readers, .. }| {
        let mut result = Ok(());
        for (number, need) in needs {
            let Some(slot) = slots.get_mut(&number).filter(|slot| slot.need(layout, is_paused) == Some(need))
            else {
                continue;
            };
            let known = slot.current.as_ref().filter(|positions| positions.apply_to(layout));
            let mut offsets = known.map(|known| known.offsets.clone()).unwrap_or_default();
            offsets.extend(slot.partitions(layout).filter_map(|partition| found.get_key_value(&partition)));
            if let Some(partition) =
                slot.partitions(layout).find(|partition| !offsets.contains_key(partition))
            {
                result = Err(format!("partition {partition} of Kafka topic {} is unavailable", route.topic));
                continue;
            }
            for partition in slot.current.iter().flat_map(|previous| previous.offsets.keys()) {
                if known.is_none() || found.contains_key(partition) {
                    readers.all.remove(partition);
                }
                if let Some(offset) = offsets.get(partition).filter(|_| known.is_none()) {
                    report_reset(
                        route,
                        *partition,
                        &format!("the topic has a new ID; continuing at offset {offset}"),
                    );
                }
            }
            for (partition, start) in &offsets {
                if let Some(other) = ignored.get(partition).filter(|other| *other < start) {
                    let cause =
                        format!("starting at offset {start}, not at offset {other} of another installation");
                    report_reset(route, *partition, &cause);
                }
            }
            let mut last_records = known.map(|known| known.last_records.clone()).unwrap_or_default();
            last_records.retain(|partition, _| !found.contains_key(partition));
            slot.is_unchecked = false;
            slot.current = Some(Positions {
                topic_id: layout.id().map(str::to_owned),
                is_paused,
                offsets,
                last_records,
            });
        }
        result
    })
}

/// Moves each of the `rejected` offsets to the nearest offset of its partition, or to the start of a truncation.
async fn reset_positions(route: &Route, source: &Source, rejected: Offsets) -> Result<(), String> {
    let epoch_of = |partition: &u16| {
        Some((*partition, route.state.lock().readers.all.get(partition)?.last_record?.epoch))
    };
    let epochs = rejected.keys().filter_map(epoch_of).collect();
    let ends = epoch_ends(&source.clients.settings, &route.topic, &epochs)
        .await
        .map_err(|error| format!("cannot check Kafka topic {} for a truncation: {error}", route.topic))?;
    let (topic, partitions) = (route.topic.clone(), rejected.keys().copied().collect::<Vec<_>>());
    let query = move |client: &OffsetClient| {
        Ok::<_, OffsetError>((client.earliest(&topic, &partitions)?, client.latest(&topic, &partitions)?))
    };
    let (earliest, latest) = source.offsets.call(query).await.map_err(|error| error.to_string())?;
    route.update(|state| {
        for (partition, offset) in rejected {
            let reader = state.readers.all.get_mut(&partition);
            let Some(reader) = reader.filter(|it| it.fetch == Fetch::OutOfRange && it.fetched == offset)
            else {
                continue;
            };
            let range = earliest.get(&partition).zip(latest.get(&partition));
            let last = reader.last_record.take();
            let truncation = ends.get(&partition).filter(|end| last.is_some_and(|last| **end <= last.offset));
            let intact = truncation.map_or(offset, |end| offset.min(*end));
            let nearest = range.map_or(intact, |(first, end)| intact.min(*end).max(*first));
            if nearest == offset {
                reader.stop_for(if last.is_some() { Duration::ZERO } else { RETRY_INTERVAL });
            } else {
                let cause = if intact < offset { "follows a truncation" } else { "is out of range" };
                report_reset(route, partition, &format!("offset {offset} {cause}; continuing at {nearest}"));
                reader.skip_to(nearest);
                reader.stop_for(Duration::ZERO);
            }
        }
    });
    Ok(())
}

fn report_reset(route: &Route, partition: u16, cause: &str) {
    let monitor = &route.bridge.context.monitor;
    let reason = format!("partition {partition} of Kafka topic {}: {cause}", route.topic);
    tracing::warn!(bridge = monitor.name, reason, "bridge position was reset");
    monitor.record_error(reason);
    monitor.offset_resets.inc();
    monitor.broker.report_incident(IncidentKind::BRIDGE_OFFSET_RESET, Some(&monitor.name));
}
