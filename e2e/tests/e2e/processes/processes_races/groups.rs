//! A shared subscription whose members never come back, like the pods of a Deployment.

use super::{connect, number, start};
use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use tidemill_e2e::broker::READY_LIMIT;
use tidemill_e2e::environment::is_soak;
use tidemill_e2e::mosquitto::Endpoint;
use tidemill_e2e::random::Numbers;
use tidemill_e2e::raw_client::RawClient;
use tidemill_e2e::wait::until_true;

#[tokio::test(flavor = "multi_thread")]
async fn a_group_whose_members_come_and_go_with_random_client_ids_loses_nothing() {
    let cluster = start("groups").await;
    let group = Group { endpoints: cluster.endpoints(), ..Group::default() };
    let mut numbers = Numbers::new(0);
    // The first messages find the group without a member.
    group.join(&mut numbers).await.unwrap().disconnect().await.unwrap();

    let members = async {
        let count = if is_soak() { 1_000 } else { 30 };
        try_join_all((1..=3).map(|seed| group.come_and_go(Numbers::new(seed), count))).await?;
        group.is_over.set(true);
        Ok(())
    };
    tokio::try_join!(try_join_all((0..3).map(|broker| group.publish(broker))), members).unwrap();

    let mut last = group.join(&mut numbers).await.unwrap();
    while !group.missing.borrow().is_empty() {
        group.take(&mut last).await.with_context(|| format!("lost: {:?}", group.missing.borrow())).unwrap();
    }
    println!("{} messages", group.published.get());
}

#[derive(Default)]
struct Group {
    endpoints: Vec<Endpoint>,
    published: Cell<u32>,
    /// Messages that no member has acknowledged yet.
    missing: RefCell<BTreeSet<u32>>,
    is_over: Cell<bool>,
}

impl Group {
    async fn publish(&self, broker: usize) -> Result<()> {
        let mut publisher = connect(&self.endpoints[broker], &format!("publisher-{broker}")).await;
        for qos in [1, 2].into_iter().cycle().take_while(|_| !self.is_over.get()) {
            let sequence = self.published.replace(self.published.get() + 1);
            self.missing.borrow_mut().insert(sequence);
            publisher.publish(&format!("work/{broker}"), &sequence.to_be_bytes(), qos, false).await?;
        }
        Ok(())
    }

    /// `count` members, one after the other. What is on its way to one when it leaves must go to another.
    async fn come_and_go(&self, mut numbers: Numbers, count: u32) -> Result<()> {
        for _ in 0..count {
            let mut member = self.join(&mut numbers).await?;
            for _ in 0..=numbers.below(10) {
                self.take(&mut member).await?;
            }
            // It acknowledges nothing while some more messages are published.
            let goal = self.published.get() + numbers.one_of(&[0, 10]);
            let reached = async || Ok(self.published.get() >= goal);
            until_true("more messages", READY_LIMIT, reached).await?;
            if numbers.once_in(2) {
                member.disconnect().await?;
            }
        }
        Ok(())
    }

    async fn join(&self, numbers: &mut Numbers) -> Result<RawClient> {
        let client_id = format!("member-{:x}", numbers.below(1 << 31));
        let (level, clean) = (numbers.one_of(&[3, 4, 5]), !numbers.once_in(3));
        let (mut member, _) =
            RawClient::connect(&self.endpoints[numbers.below(3)], level, &client_id, clean).await?;
        let granted = member.subscribe("$share/workers/work/#", numbers.one_of(&[1, 2])).await?;
        ensure!(granted == 1, "SUBACK says {granted:#x}");
        Ok(member)
    }

    /// Waits for a message, and takes all that came with it.
    async fn take(&self, member: &mut RawClient) -> Result<()> {
        let first = member.next_delivery().await?;
        for message in std::iter::once(first).chain(member.take_deliveries()) {
            ensure!(message.qos == 1, "{message:?}");
            self.missing.borrow_mut().remove(&number(&message));
        }
        Ok(())
    }
}
