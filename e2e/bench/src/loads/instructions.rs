//! Counts the broker's user-space instructions per message with Callgrind.

use crate::clients::{clean, server, subscriber};
use crate::runner::Load;
use crate::servers::{Run, single_threaded};
use crate::table::Figures;
use anyhow::{Context, Result};
use futures::future::LocalBoxFuture;
use seccompiler::{
    BpfProgram, SeccompAction, SeccompCmpArgLen, SeccompCmpOp, SeccompCondition, SeccompFilter, SeccompRule,
};
use serde_json::json;
use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::time::{Duration, Instant};
use tidemill_e2e::broker::Broker;
use tidemill_e2e::site::output_of;
use tidemill_load::client::Client;
use tidemill_load::inbox::{Inbox, Order};
use tidemill_load::messages::Messages;
use tidemill_load::peer::Peer;

const START_MAX: Duration = Duration::from_secs(600);

/// One publisher writes a batch at once, and waits until it is delivered.
#[derive(Clone, Copy)]
pub(crate) struct Batches {
    pub(crate) qos: u8,
    pub(crate) size: u64,
    pub(crate) count: u64,
    /// They are used in turn.
    pub(crate) topics: u64,
    pub(crate) subscribers: u64,
    pub(crate) persistent: bool,
}

impl Load for Batches {
    fn run<'a>(&'a self, run: &'a Run) -> LocalBoxFuture<'a, Result<Figures>> {
        Box::pin(self.count_instructions(run))
    }
}

impl Batches {
    async fn count_instructions(self, run: &Run) -> Result<Figures> {
        let (broker, inbox) = (start_in_callgrind(run).await?, Inbox::new(Order::Strict, 64));
        let (server, mut subscribers) = (server(broker.mqtt()), Vec::new());
        let mut publisher = Peer::connect(&clean(&server, "bench-publisher")).await?;
        for number in 0..self.subscribers {
            let client = Client {
                persistent: self.persistent,
                ..clean(&server, format!("bench-subscriber-{number}"))
            };
            subscribers.push(subscriber(&client, "bench/#", self.qos, (&inbox, number)).await?);
        }
        let topics = (0..self.topics).map(|number| format!("bench/dev{number:05}/temp")).collect();
        let batch =
            Messages { topics, qos: self.qos, count: self.size, ..Messages::to("") }.in_batches(self.size);
        // The first round is the warm-up.
        for option in ["--zero", "--dump"] {
            for _ in 0..run.size(self.count) {
                publisher.publish(&batch).await?;
                for subscriber in &mut subscribers {
                    subscriber.receive(publisher.published()).await?;
                }
            }
            output_of(&mut run.site.command(&format!("callgrind_control {option} {}", broker.process_id()?)))
                .await?;
        }
        let profile =
            std::fs::read_to_string(run.site.path("profile.1")).context("Callgrind wrote no profile")?;
        let total = profile
            .lines()
            .find_map(|line| line.strip_prefix("totals: "))
            .context("a total in the profile")?;
        Ok(vec![(
            "instructions per message",
            total.parse::<f64>()? / (self.size * run.size(self.count)) as f64,
        )])
    }
}

async fn start_in_callgrind(run: &Run) -> Result<Broker> {
    let script =
        "#!/bin/sh\nexec valgrind --tool=callgrind --callgrind-out-file=\"$PROFILE\" \"$PROGRAM\" \"$@\"\n";
    let script = run.site.write("callgrind", script)?;
    std::fs::set_permissions(&script, Permissions::from_mode(0o700))?;
    let config = serde_json::from_value(single_threaded(json!({"mqtt": {"sysIntervalSecs": 0}})))?;
    let (profile, program) = (run.site.path("profile"), run.tidemill()?.to_string_lossy());
    let environment = [("PROFILE", &*profile), ("PROGRAM", &*program)];
    disable_get_auxv()?;
    let mut broker =
        Broker::spawn_program(script.as_ref(), run.site.path("broker").as_ref(), config, &environment)?;
    // The start takes minutes with a debug build, and readiness probes would slow it down further.
    let started = Instant::now();
    while broker.is_running() && !broker.log()?.contains("broker started") && started.elapsed() < START_MAX {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    broker.wait_until_ready().await?;
    Ok(broker)
}

/// Makes `prctl(PR_GET_AUXV)` fail in this thread and its child processes, as it does before Linux 6.4.
///
/// The call returns the address of the vDSO, which Valgrind has unmapped. Without it, rustix reads `/proc/self/auxv`.
fn disable_get_auxv() -> Result<()> {
    const PR_GET_AUXV: u64 = 0x4155_5856;
    let is_get_auxv = SeccompCondition::new(0, SeccompCmpArgLen::Dword, SeccompCmpOp::Eq, PR_GET_AUXV)?;
    let rules = [(libc::SYS_prctl, vec![SeccompRule::new(vec![is_get_auxv])?])].into();
    let failure = SeccompAction::Errno(libc::EINVAL.cast_unsigned());
    let filter =
        SeccompFilter::new(rules, SeccompAction::Allow, failure, std::env::consts::ARCH.try_into()?)?;
    Ok(seccompiler::apply_filter(&BpfProgram::try_from(filter)?)?)
}
