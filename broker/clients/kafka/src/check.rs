//! Tries everything that a store needs from Kafka.
//!
//! The check is safe next to a running cluster. It does not change the cluster's topics, and does not use its
//! transactional IDs. All records go to temporary topics.

mod records;

use crate::admin::is_unsupported;
use crate::{Admin, ClientSettings, CreateError, DescribeError, TopicCreation, TopicsError, TrimError};
use std::slice::from_ref;
use std::time::{Duration, Instant};
use tidemill_contract::names::Topics;
use tidemill_contract::topics::{
    Alteration, TRANSACTION_STATE, Topic, TopicNumbers, compare_topics, desired_topics,
};

const TIMEOUT: Duration = Duration::from_secs(15);
const UNREACHABLE: &str = "check that all Kafka brokers are reachable";

/// The result of one step.
#[derive(Debug)]
pub enum Outcome {
    Pass,
    /// Brokers run with a limitation.
    Warn(String),
    /// The step cannot be tried.
    Skip(String),
    /// The cause and the remedy.
    Fail(String),
}

impl From<Result<(), String>> for Outcome {
    fn from(result: Result<(), String>) -> Self {
        result.map_or_else(Self::Fail, |()| Self::Pass)
    }
}

/// One run of the check.
pub struct StoreCheck<'a> {
    pub settings: ClientSettings,
    pub topics: Topics,
    pub numbers: TopicNumbers,
    pub creation: TopicCreation,
    /// A random number for the temporary names.
    pub run: u32,
    /// Receives the name and the outcome of each step.
    pub report: &'a dyn Fn(&str, Outcome),
}

impl StoreCheck<'_> {
    /// Runs all steps. It blocks its thread, so it needs a runtime of its own.
    pub async fn run(&self) {
        let admin = match self.connect() {
            Ok(admin) => admin,
            Err(reason) => return (self.report)("connection", Outcome::Fail(reason)),
        };
        (self.report)("connection", Outcome::Pass);
        let has_transactions = self.step("transactions", self.producer().map(drop));
        let wanted = desired_topics(&self.topics, self.numbers);
        (self.report)(TRANSACTION_STATE, transaction_state(&admin, &wanted).await);
        for topic in &wanted {
            let outcome = self.cluster_topic(&admin, topic).await.unwrap_or_else(Outcome::Fail);
            (self.report)(&format!("topic {}", topic.name), outcome);
        }
        let (names, _) = self.topics.for_check(self.run);
        let mut temporary = desired_topics(&names, TopicNumbers { partitions: 1, ..self.numbers });
        temporary.retain(|topic| [names.log(), names.retained()].contains(&topic.name));
        match admin.create(&temporary).await {
            Ok(()) => self.use_temporary(&admin, &temporary, has_transactions).await,
            Err(CreateError::Request(error)) if !is_unsupported(&error) => {
                (self.report)("temporary topics", Outcome::Fail(creation_failure(error.into())));
            }
            Err(error) => {
                (self.report)("all steps that use temporary topics", Outcome::Skip(error.to_string()))
            }
        }
        self.clean_up(&admin, &temporary).await;
    }

    fn connect(&self) -> Result<Admin, String> {
        self.settings.check_admission(&self.topics.log()).map_err(|error| error.to_string())?;
        Admin::connect(&self.settings, "admin", TIMEOUT).map_err(|error| error.to_string())
    }

    fn step(&self, name: &str, result: Result<(), String>) -> bool {
        let has_passed = result.is_ok();
        (self.report)(name, result.into());
        has_passed
    }

    /// Checks the settings and permissions of an existing topic, or validates the creation of a missing one.
    async fn cluster_topic(&self, admin: &Admin, topic: &Topic) -> Result<Outcome, String> {
        let observed = admin.describe(from_ref(&topic.name)).await.map_err(describe_failure)?;
        if observed.is_empty() && self.creation == TopicCreation::Create {
            admin.with_accepted_settings(topic).await.map_err(creation_failure)?;
            return Ok(Outcome::Pass);
        }
        let report = compare_topics(from_ref(topic), &observed);
        TopicsError::check(&self.settings, &report).map_err(|error| error.to_string())?;
        // Its ACLs can differ from those of the temporary topics.
        self.read_end(&topic.name)?;
        if [self.topics.log(), self.topics.index(), self.topics.backlog()].contains(&topic.name) {
            check_trim(admin, &topic.name).await?;
        }
        Ok(report.shortfall(&self.settings.connection_of_tools()).map_or(Outcome::Pass, Outcome::Warn))
    }

    /// The first of `topics` has the settings of the log.
    async fn use_temporary(&self, admin: &Admin, topics: &[Topic], has_transactions: bool) {
        let outcome =
            new_topics(admin, topics).await.unwrap_or_else(|error| Outcome::Fail(describe_failure(error)));
        (self.report)("retention, compaction and replicas of new topics", outcome);
        let log = &topics[0].name;
        let settings = [("retention.ms", "-1".to_owned())].into();
        let altered = admin.alter(&[Alteration { topic: log.clone(), settings, reasons: Vec::new() }]).await;
        let outcome = match altered {
            Ok(()) => Outcome::Pass,
            Err(error @ CreateError::Request(_)) => Outcome::Fail(creation_failure(error)),
            Err(error) => Outcome::Warn(format!("{error}; an administrator must make later changes")),
        };
        (self.report)("alter topics", outcome);
        if !has_transactions {
            (self.report)("write, fencing and read", Outcome::Skip("transactions failed".to_owned()));
        }
        let has_records = has_transactions && self.write_and_read(topics);
        if self.settings.uses_native_producer() {
            self.step("native producer", self.produce(log));
        }
        let mut trimmed = check_trim(admin, log).await;
        if has_records && trimmed.is_ok() {
            trimmed = self.delete_first_record(admin, log).await;
        }
        self.step("DeleteRecords", trimmed);
    }

    /// A failed creation can also leave topics.
    async fn clean_up(&self, admin: &Admin, topics: &[Topic]) {
        let mut errors = Vec::new();
        for Topic { name, .. } in topics {
            let Err(error) = admin.delete(name).await else { continue };
            if !matches!(admin.topic_ids(from_ref(name)).await, Err(DescribeError::Forbidden { .. })) {
                errors.push(format!("{error}; delete it manually"));
            }
        }
        (self.report)(
            "cleanup",
            if errors.is_empty() { Outcome::Pass } else { Outcome::Warn(errors.join("; ")) },
        );
    }
}

async fn transaction_state(admin: &Admin, wanted: &[Topic]) -> Outcome {
    let observed = match admin.describe(&[TRANSACTION_STATE.to_owned()]).await {
        Err(error @ DescribeError::Request(_)) => return Outcome::Fail(describe_failure(error)),
        described => described.unwrap_or_default(),
    };
    let problems = compare_topics(wanted, &observed).problems;
    if !problems.is_empty() {
        Outcome::Fail(format!("{}; see Replication in docs/stores/kafka.md", problems.join("; ")))
    } else if observed.values().all(|topic| topic.settings.is_empty()) {
        Outcome::Skip(
            "Kafka does not describe it; the Kafka administrator must verify its replication".to_owned(),
        )
    } else {
        Outcome::Pass
    }
}

/// Checks the effective settings, after the alterations that a broker would try.
async fn new_topics(admin: &Admin, topics: &[Topic]) -> Result<Outcome, DescribeError> {
    admin.wait_for_leaders(topics, TIMEOUT).await?;
    let names: Vec<_> = topics.iter().map(|topic| topic.name.clone()).collect();
    let compare = async || {
        // Each request can reach a Kafka broker that does not have the new topics yet.
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let report = compare_topics(topics, &admin.describe(&names).await?);
            if report.missing.is_empty() || Instant::now() > deadline {
                return Ok::<_, DescribeError>(report);
            }
            tokio::time::sleep(crate::admin::POLL_INTERVAL).await;
        }
    };
    let report = compare().await?;
    admin.improve(&[report.alterations, report.shortfalls, report.improvements].concat()).await;
    let report = compare().await?;
    let mut required = report.refusals();
    required.extend(report.missing.iter().map(|topic| format!("{} does not exist", topic.name)));
    let optional = report.shortfalls.into_iter().chain(report.improvements);
    let optional: Vec<_> = optional.flat_map(|alteration| alteration.reasons).collect();
    Ok(if !required.is_empty() {
        Outcome::Fail(format!(
            "{}; ask the Kafka administrator to allow the required values",
            required.join("; ")
        ))
    } else if !optional.is_empty() {
        Outcome::Warn(format!("{}; see Topic settings in docs/stores/kafka.md", optional.join("; ")))
    } else {
        Outcome::Pass
    })
}

async fn check_trim(admin: &Admin, topic: &str) -> Result<(), String> {
    admin.check_trim(topic).await.map_err(|error| match error {
        TrimError::Unsupported => format!("{error}, so the log would grow without limit; use another store"),
        TrimError::Forbidden { .. } => error.to_string(),
        TrimError::Request(_) => format!("{error}; {UNREACHABLE}"),
    })
}

fn describe_failure(error: DescribeError) -> String {
    match error {
        DescribeError::Request(_) => format!("{error}; {UNREACHABLE}"),
        DescribeError::Forbidden { .. } | DescribeError::Unsupported => error.to_string(),
    }
}

fn creation_failure(error: CreateError) -> String {
    match error {
        CreateError::Request(_) => format!("{error}; {UNREACHABLE}"),
        CreateError::Topic { .. } | CreateError::Alteration { .. } => error.to_string(),
    }
}
