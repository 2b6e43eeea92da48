//! Many publishers for one subscriber, and many subscribers for one publisher.

use crate::clients::{Publishers, clean, listen, persistent, subscriber};
use crate::cpu::Cpu;
use crate::runner::Load;
use crate::servers::Run;
use std::time::Duration;
use tidemill_load::inbox::{Inbox, Order};
use tidemill_load::messages::Messages;
use tidemill_load::pair::Pace;

/// The publishers send `per_second` messages in total to one persistent session, at QoS 1.
pub(crate) fn fan_in(publishers: u64, per_second: u32) -> impl Load {
    async move |run: &Run| {
        let (brokers, inbox) = (run.brokers().await?, Inbox::new(Order::Strict, 64));
        let session = subscriber(&persistent(brokers.at(0), "bench-in"), "bench/q/0", 1, (&inbox, 0)).await?;
        let (_listening, cpu) = (listen([session], &inbox), Cpu::start(&brokers.pids)?);
        let pace = Pace::Every(Duration::from_secs(publishers) / per_second);
        let messages = Messages { pace, duration: run.duration, ..Messages::to("bench/q/0") };
        let (sent, _) = Publishers::connect(&brokers.servers, publishers).await?.send(&messages).await?;
        inbox.wait_for(sent).await?;
        Ok(vec![("broker CPU µs per message", cpu.micros_per(sent)?)])
    }
}

/// Each publisher sends 100 messages per second to its own `subscribers`, at QoS 0.
pub(crate) fn fan_out(publishers: u64, subscribers: u64) -> impl Load {
    const INTERVAL: Duration = Duration::from_millis(10);
    async move |run: &Run| {
        let (brokers, inbox, mut peers) = (run.brokers().await?, Inbox::new(Order::Strict, 64), Vec::new());
        for number in 0..publishers * subscribers {
            let client = clean(brokers.at(number), format!("bench-f{number}"));
            peers.push(
                subscriber(&client, &format!("bench/fan/{}", number / subscribers), 0, (&inbox, number))
                    .await?,
            );
        }
        let (_listening, cpu) = (listen(peers, &inbox), Cpu::start(&brokers.pids)?);
        let (pace, duration) = (Pace::Every(INTERVAL), run.duration);
        let messages = Messages { qos: 0, pace, offset: INTERVAL, duration, ..Messages::to("bench/fan/{}") };
        let (sent, _) = Publishers::connect(&brokers.servers, publishers).await?.send(&messages).await?;
        let deliveries = inbox.wait_for(sent * subscribers).await?;
        Ok(vec![("broker CPU µs per delivery", cpu.micros_per(deliveries)?)])
    }
}
