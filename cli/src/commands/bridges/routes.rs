//! The target, the rates and the routes of a bridge.

use crate::Context;
use crate::api::Path;
use crate::commands::listing::parse;
use crate::error::Result;
use crate::kubernetes::elements;
use crate::output::row;
use serde_json::Value;
use std::time::Duration;
use tidemill_contract::admin::bridges::BridgeStatus;
use tidemill_diagnostics::documents::overview::{BrokerOverview, Overview};

const RATE_INTERVAL: Duration = Duration::from_secs(1);

/// Null for a removed bridge.
pub(super) async fn definition(context: &Context, name: &str) -> Result<Value> {
    let config = context.api().await?.get(&Path::new("/v1/config")).await?;
    Ok(elements(&config["bridges"]).iter().find(|bridge| bridge["name"] == name).cloned().unwrap_or_default())
}

pub(super) async fn print(context: &Context, name: &str, before: &Overview) -> Result<()> {
    let (bridge, out) = (definition(context, name).await?, &context.out);
    tokio::time::sleep(RATE_INTERVAL).await;
    let now: Overview = parse(&context.api().await?.get(&Path::new("/v1/overview")).await?)?;
    let rate = |counter: fn(&BridgeStatus) -> u64| {
        let total =
            |broker: &BrokerOverview| broker.bridges.iter().find(|bridge| bridge.name == name).map(counter);
        let of_broker = |now: &BrokerOverview| {
            let before =
                before.brokers.iter().find(|one| one.status.incarnation == now.status.incarnation)?;
            Some(
                total(now)?.checked_sub(total(before)?)? as f64 * 1e3
                    / now.uptime_ms.checked_sub(before.uptime_ms)? as f64,
            )
        };
        (now.brokers.iter().filter_map(of_broker).sum::<f64>().round() as u64).into()
    };
    let kafka = bridge
        .get("kafka")
        .map(|kafka| kafka["bootstrapServers"].as_str().unwrap_or("the Kafka of the store"));
    out.line("")?;
    out.fields([
        ("Target", bridge["mqtt"]["url"].as_str().or(bridge["http"]["url"].as_str()).or(kafka).into()),
        ("Tenant", bridge["tenant"].as_str().into()),
        ("Sent/s", rate(|status| status.sent)),
        ("Received/s", rate(|status| status.received)),
    ])?;
    let rows = ["out", "in"].into_iter().flat_map(|direction| {
        elements(&bridge[direction]).iter().map(move |route| {
            let mode = ["paused", "held"].into_iter().find(|key| route[key] == true).unwrap_or("active");
            row![
                direction,
                route["filter"].as_str().or(route["from"].as_str()),
                route["topic"].as_str(),
                mode,
                route["when"].as_str()
            ]
        })
    });
    out.section(["ROUTE", "FROM", "TO", "MODE", "WHEN"], rows)
}
