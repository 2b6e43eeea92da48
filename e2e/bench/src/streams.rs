//! The rows of streams. Every message that is read is compared with the one that was sent.

mod archived;
mod hot;
mod load;
mod plain_kafka;
mod valkey;

pub(crate) use load::APPENDED;

use crate::table::{Column, Figure, LIBRDKAFKA, TIDEMILL, order};
use anyhow::{Context, Result};

/// The sizes of the rows.
#[derive(Debug, Clone, Copy, clap::Args)]
pub(crate) struct Sizes {
    /// Messages of a hot stream; the row of its archive has five times as many [default: 200000, 1000000 on Kafka].
    #[arg(long)]
    hot: Option<usize>,
    /// Messages of the row "long history".
    #[arg(long, default_value_t = 10_000_000)]
    history: usize,
}

pub(crate) struct Row {
    pub(crate) name: &'static str,
    /// What is measured beside Tidemill.
    other: Option<&'static str>,
    load: Load,
}

#[derive(PartialEq, Eq)]
enum Load {
    Embedded,
    OnKafka,
    Archive,
    History,
}

pub(crate) const ROWS: [Row; 4] = [
    Row { name: "stream, embedded log", other: Some("Valkey"), load: Load::Embedded },
    Row { name: "stream on Kafka", other: Some(LIBRDKAFKA), load: Load::OnKafka },
    Row { name: "stream archive", other: None, load: Load::Archive },
    Row { name: "long history", other: None, load: Load::History },
];

impl Row {
    #[must_use]
    pub(crate) fn is_on_kafka(&self) -> bool {
        self.load == Load::OnKafka
    }

    /// # Errors
    ///
    /// When a message is missing, repeated, changed or out of order.
    pub(crate) async fn measure(
        &self,
        sizes: Sizes,
        runs: Option<u32>,
        kafka: Option<&str>,
    ) -> Result<Vec<Column>> {
        let mut figures: [Vec<Vec<Figure>>; 2] = Default::default();
        let hot = sizes.hot.unwrap_or(if self.is_on_kafka() { 1_000_000 } else { 200_000 });
        let [hot, history] = [hot, sizes.history].map(|count| count.max(1).next_multiple_of(load::ROUND));
        if let Some(servers) = kafka {
            // Kafka compiles its code.
            plain_kafka::run(servers, hot).await?;
        }
        for column in (0..runs.unwrap_or(if self.other.is_some() { 3 } else { 1 })).flat_map(order) {
            figures[column].push(match (&self.load, column) {
                (Load::Embedded | Load::OnKafka, 0) => hot::run(kafka, hot).await?,
                (Load::Embedded, _) => match std::env::var_os("TIDEMILL_E2E_VALKEY") {
                    Some(program) => valkey::run(&program, hot).await.context("Valkey")?,
                    // `make bench` has said that it cannot install it.
                    None => continue,
                },
                (Load::OnKafka, _) => plain_kafka::run(kafka.context("this row needs a Kafka")?, hot).await?,
                (Load::Archive, 0) => archived::speed(5 * hot).await?,
                (Load::History, 0) => archived::history(history).await?,
                (Load::Archive | Load::History, _) => continue,
            });
        }
        let names = std::iter::once(TIDEMILL).chain(self.other);
        Ok(names.zip(&figures).map(|(name, runs)| Column::new(name, runs)).collect())
    }
}
