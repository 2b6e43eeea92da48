//! Makes sure that the topics of a broker have the required settings, which are defined in `tidemill_contract::topics`.

use crate::admin::{Admin, CreateError, DescribeError, POLL_INTERVAL};
use crate::admission::NotAdmitted;
use crate::settings::ClientSettings;
use crate::transactions::TransactionalProducer;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use std::collections::BTreeMap;
use std::sync::Once;
use std::time::{Duration, Instant};
use tidemill_contract::names::Topics;
use tidemill_contract::topics::{
    Alteration, ObservedTopic, TRANSACTION_STATE, Topic, TopicReport, commands, compare_topics,
};

const REQUEST_MAX: Duration = Duration::from_secs(10);
/// How long new topics may take until all their partitions have a leader.
const READY_MAX: Duration = Duration::from_secs(30);
/// The largest record of a producer that sends none.
const NO_RECORD_BYTES: usize = 1_000;

/// The topics cannot be used. The broker must not start with them.
#[derive(Debug, thiserror::Error)]
pub enum TopicsError {
    /// Trying again can succeed.
    #[error("Kafka at {bootstrap_servers} is not available yet: {reason}")]
    Unavailable { bootstrap_servers: String, reason: String },
    /// Whoever administers Kafka has to allow it.
    #[error("{reason}")]
    Forbidden { reason: String },
    #[error("topic {topic} cannot be created: {reason}")]
    Create { topic: String, reason: String },
    #[error("Kafka topics do not match the required settings: {}{}", problems.join("; "), help(commands))]
    Refused {
        /// Everything that does not match, each with the topic's name.
        problems: Vec<String>,
        /// Commands of Kafka that solve problems.
        commands: Vec<String>,
    },
}

fn help(commands: &[String]) -> String {
    match commands {
        [] => String::new(),
        commands => format!("; to fix this, run: {}", commands.join("; ")),
    }
}

impl TopicsError {
    /// Kafka could not be asked.
    #[must_use]
    pub fn unavailable(settings: &ClientSettings, error: &KafkaError) -> Self {
        let bootstrap_servers = settings.bootstrap_servers.clone();
        Self::Unavailable { bootstrap_servers, reason: error.to_string() }
    }

    /// Whether brokers accept the topics of `report`.
    ///
    /// # Errors
    ///
    /// [`Self::Refused`].
    pub fn check(settings: &ClientSettings, report: &TopicReport) -> Result<(), Self> {
        let mut problems = report.refusals();
        problems.extend(report.missing.iter().map(|topic| format!("{} does not exist", topic.name)));
        let connection = settings.connection_of_tools();
        let mut commands = commands(&report.alterations, &connection);
        commands.extend(report.missing.iter().map(|topic| topic.creation_command(&connection)));
        if problems.is_empty() { Ok(()) } else { Err(Self::Refused { problems, commands }) }
    }

    /// Connects once, so that a refusal is told as what it is: to the requests that follow it looks like silence.
    async fn check_admission(settings: &ClientSettings, names: &Topics) -> Result<(), Self> {
        let (client, topic) = (settings.clone(), names.log());
        let checking = tokio::task::spawn_blocking(move || client.check_admission(&topic));
        // The runtime is shutting down if nothing was checked.
        let checked = checking.await.unwrap_or(Ok(()));
        checked.map_err(|NotAdmitted { reason }| {
            let bootstrap_servers = settings.bootstrap_servers.clone();
            Self::Unavailable { bootstrap_servers, reason }
        })
    }

    fn describe(settings: &ClientSettings, error: DescribeError) -> Self {
        match error {
            DescribeError::Request(error) => Self::unavailable(settings, &error),
            DescribeError::Forbidden { .. } | DescribeError::Unsupported => {
                Self::Forbidden { reason: error.to_string() }
            }
        }
    }

    fn create(settings: &ClientSettings, error: CreateError) -> Self {
        match error {
            CreateError::Request(error) => Self::unavailable(settings, &error),
            CreateError::Topic { topic, reason } | CreateError::Alteration { topic, reason } => {
                Self::Create { topic, reason }
            }
        }
    }
}

/// Whether missing topics are created, and weak ones altered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TopicCreation {
    /// Yes; a topic that another broker creates at the same time is as good.
    Create,
    /// No: whoever manages the topics has made them.
    Check,
}

/// Makes sure of the topics `wanted`: creates what is missing and alters what is weaker, if `creation` says so, then
/// compares all of them with what Kafka has. `names` are those of the cluster.
///
/// # Errors
///
/// [`TopicsError`] as described there. `Unavailable` may pass; the others need a human.
pub async fn ensure_topics(
    settings: &ClientSettings,
    names: &Topics,
    wanted: &[Topic],
    creation: TopicCreation,
) -> Result<(), TopicsError> {
    static UNCHECKED: Once = Once::new();
    TopicsError::check_admission(settings, names).await?;
    let admin = Admin::connect(settings, "admin", REQUEST_MAX)
        .map_err(|error| TopicsError::unavailable(settings, &error))?;
    let look = async || {
        let topics: Vec<_> = wanted.iter().map(|topic| topic.name.clone()).collect();
        let observed = observe_topics(&admin, settings, names, &topics).await;
        let observed = observed.map_err(|error| TopicsError::describe(settings, error))?;
        if !observed.contains_key(TRANSACTION_STATE) {
            UNCHECKED.call_once(|| {
                tracing::warn!(
                    topic = TRANSACTION_STATE,
                    "cannot check the replica settings without the DescribeConfigs permission"
                )
            });
        }
        Ok::<_, TopicsError>(compare_topics(wanted, &observed))
    };
    let mut report = look().await?;
    if creation == TopicCreation::Create {
        if !report.missing.is_empty() {
            let created = admin.create(&report.missing).await;
            created.map_err(|error| TopicsError::create(settings, error))?;
            report.missing.iter().for_each(|topic| tracing::info!(topic = topic.name, "Kafka topic created"));
            let ready = admin.wait_for_leaders(&report.missing, READY_MAX).await;
            ready.map_err(|error| TopicsError::describe(settings, error))?;
            report = look().await?;
            // Each look may be answered by another Kafka broker, and the last one to hear of new topics takes a moment.
            let deadline = Instant::now() + READY_MAX;
            while !report.missing.is_empty() && Instant::now() < deadline {
                tokio::time::sleep(POLL_INTERVAL).await;
                report = look().await?;
            }
        }
        alter(&admin, settings, &mut report).await?;
    } else {
        suggest(settings, &report.improvements);
    }
    TopicsError::check(settings, &report)
}

/// Logs one command for each setting, because Kafka rejects a whole command if it rejects one of its settings.
fn suggest(settings: &ClientSettings, improvements: &[Alteration]) {
    let mut single = Vec::new();
    for improvement in improvements {
        for (key, value) in &improvement.settings {
            single.push(Alteration { settings: [(*key, value.clone())].into(), ..improvement.clone() });
        }
    }
    for command in commands(&single, &settings.connection_of_tools()) {
        tracing::info!(command, "Kafka topic settings delay compaction; run the command to compact earlier");
    }
}

/// Makes the changes of `report`, and removes the required ones from it if Kafka accepted them.
async fn alter(
    admin: &Admin,
    settings: &ClientSettings,
    report: &mut TopicReport,
) -> Result<(), TopicsError> {
    match admin.alter(&report.alterations).await {
        Ok(()) => {
            for Alteration { topic, settings, .. } in report.alterations.drain(..) {
                tracing::info!(topic, ?settings, "Kafka topic settings changed");
            }
        }
        // Not everybody may do that. Whether the broker can start without it shows in the report.
        Err(error @ CreateError::Alteration { .. }) => tracing::warn!(%error),
        Err(error) => return Err(TopicsError::create(settings, error)),
    }
    let optional = [report.shortfalls.as_slice(), &report.improvements].concat();
    let rejected = admin.improve(&optional).await;
    for Alteration { topic, settings, .. } in &optional {
        if rejected.iter().all(|rejection| rejection.topic != *topic) {
            tracing::info!(topic, ?settings, "Kafka topic settings changed");
        }
    }
    for Alteration { topic, settings, reasons } in rejected {
        tracing::warn!(
            topic,
            ?settings,
            reason = reasons.join("; "),
            "Kafka rejected optional topic settings"
        );
    }
    Ok(())
}

/// Those of `topics` that exist, and Kafka's own topic for transactions, which Kafka makes at the first transaction: it
/// is made to do so now, so that a weak one is noticed before anything depends on it.
///
/// # Errors
///
/// [`DescribeError`] as described there.
pub async fn observe_topics(
    admin: &Admin,
    settings: &ClientSettings,
    names: &Topics,
    topics: &[String],
) -> Result<BTreeMap<String, ObservedTopic>, DescribeError> {
    let mut observed = admin.describe(topics).await?;
    let transactions = [TRANSACTION_STATE.to_owned()];
    let mut described = admin.describe(&transactions).await;
    if described.as_ref().is_ok_and(BTreeMap::is_empty) {
        begin_transactions(settings.clone(), names.first_transactional_id()).await?;
        described = admin.describe(&transactions).await;
    }
    match described {
        Ok(transactions) => observed.extend(transactions),
        Err(DescribeError::Forbidden { .. }) => tracing::debug!(
            topic = TRANSACTION_STATE,
            "not authorized to describe the topic; the Kafka administrator must verify its replica settings"
        ),
        Err(error @ (DescribeError::Request(_) | DescribeError::Unsupported)) => return Err(error),
    }
    Ok(observed)
}

/// Announces a producer of transactions that never begins one.
async fn begin_transactions(settings: ClientSettings, transactional_id: String) -> Result<(), DescribeError> {
    let id = transactional_id.clone();
    let beginning = tokio::task::spawn_blocking(move || {
        TransactionalProducer::start(&settings, "admin", NO_RECORD_BYTES, &id)?.fence(REQUEST_MAX)
    });
    // The runtime is shutting down if nothing was done.
    let begun = beginning.await.unwrap_or(Err(KafkaError::Canceled));
    begun.map_err(|error| match error.rdkafka_error_code() {
        Some(RDKafkaErrorCode::TransactionalIdAuthorizationFailed) => DescribeError::Forbidden {
            operation: "Write",
            resource: format!("transactional id {transactional_id}"),
        },
        _ => DescribeError::Request(error),
    })
}
