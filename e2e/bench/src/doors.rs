//! What TLS, WebSocket, logins and rules cost, and what unruly clients cost the others.

mod client;
mod disturbances;
mod logins;
mod rules;
mod traffic;

use crate::table::{Column, MOSQUITTO, TIDEMILL, order};
use anyhow::{Result, anyhow};
use std::time::Duration;
use tidemill_e2e::site::Site;

pub(crate) struct Row {
    pub(crate) name: &'static str,
    load: Load,
}

enum Load {
    Transports,
    Rules,
    Logins,
    Disturbances,
}

pub(crate) const ROWS: [Row; 4] = [
    Row { name: "doors: transports", load: Load::Transports },
    Row { name: "doors: rules", load: Load::Rules },
    Row { name: "doors: logins", load: Load::Logins },
    Row { name: "doors: disturbed", load: Load::Disturbances },
];

impl Row {
    /// Each run has new brokers.
    ///
    /// # Errors
    ///
    /// When a client is refused, or a message is missing, repeated or out of order.
    pub(crate) async fn measure(&self, runs: u32, duration: Duration) -> Result<Vec<Column>> {
        let site = &Site::create()?;
        let (mut ours, mut theirs) = (Vec::new(), Vec::new());
        for run in 0..runs {
            match self.load {
                Load::Transports => {
                    for column in order(run) {
                        match column {
                            0 => ours.push(traffic::of_tidemill(site, duration).await?),
                            _ => theirs.push(traffic::of_mosquitto(site, duration).await?),
                        }
                    }
                }
                Load::Rules => ours.push(rules::run(site, run, duration).await?),
                Load::Logins => ours.push(logins::run(site).await?),
                Load::Disturbances => ours.push(disturbances::run(site, duration).await?),
            }
        }
        Ok(vec![Column::new(TIDEMILL, &ours), Column::new(MOSQUITTO, &theirs)])
    }
}

/// Runs `work` with each of `inputs` on a thread of its own, and adds up what they have counted.
fn on_threads<T: Send>(
    inputs: impl IntoIterator<Item = T>,
    work: impl Fn(T) -> Result<u32> + Sync,
) -> Result<f64> {
    tokio::task::block_in_place(|| {
        std::thread::scope(|scope| {
            let threads: Vec<_> = inputs.into_iter().map(|input| scope.spawn(|| work(input))).collect();
            let counts =
                threads.into_iter().map(|thread| thread.join().map_err(|_| anyhow!("a client panicked"))?);
            counts.map(|count| count.map(f64::from)).sum()
        })
    })
}
