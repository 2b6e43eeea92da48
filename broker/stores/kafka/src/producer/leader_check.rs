//! Asks Kafka which partitions take appends, with a client of its own: the fault may be in any that runs.

use super::settings::ProducerSettings;
use rdkafka::consumer::Consumer as _;
use rdkafka::error::KafkaResult;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;
use tidemill_core::partition::Partition;
use tidemill_kafka::watermark_probe;

/// Bound of each question.
const ASK_MAX: Duration = Duration::from_secs(2);

/// One question on its way.
pub(super) struct LeaderCheck {
    pub(super) asked: Vec<Partition>,
    asking: JoinHandle<KafkaResult<Vec<Partition>>>,
}

impl LeaderCheck {
    /// `None` if there is no thread for it.
    pub(super) fn begin(
        settings: Arc<ProducerSettings>,
        topic: String,
        asked: Vec<Partition>,
    ) -> Option<Self> {
        let partitions = asked.clone();
        let asking = std::thread::Builder::new()
            .name("kafka-inquiry".to_owned())
            .spawn(move || writable(&settings, &topic, &partitions))
            .ok()?;
        Some(Self { asked, asking })
    }

    pub(super) fn is_answered(&self) -> bool {
        self.asking.is_finished()
    }

    /// Those of the partitions that take appends; none if Kafka did not answer. Waits for the answer.
    pub(super) fn writable(self) -> Vec<Partition> {
        self.asking.join().ok().and_then(Result::ok).unwrap_or_default()
    }
}

/// Those of `partitions` that have a leader which answers, and enough replicas.
fn writable(
    settings: &ProducerSettings,
    topic: &str,
    partitions: &[Partition],
) -> KafkaResult<Vec<Partition>> {
    let probe = watermark_probe(&settings.client, settings.message_bytes_max)?;
    let metadata = probe.fetch_metadata(Some(topic), ASK_MAX)?;
    let replicas_min = usize::try_from(settings.min_in_sync_replicas).unwrap_or_default();
    // One question to each leader is enough.
    let mut leaders = BTreeMap::new();
    let mut takes = |partition: &Partition| {
        let id = i32::from(partition.0);
        let mut known = metadata.topics().iter().flat_map(|topic| topic.partitions());
        let Some(partition) = known.find(|known| known.id() == id && known.leader() >= 0) else {
            return false;
        };
        // Some services report no replicas.
        (partition.replicas().is_empty() || partition.isr().len() >= replicas_min)
            && *leaders
                .entry(partition.leader())
                .or_insert_with(|| probe.fetch_watermarks(topic, id, ASK_MAX).is_ok())
    };
    Ok(partitions.iter().copied().filter(|partition| takes(partition)).collect())
}
