//! Finds the primary behind an address, Sentinel or Cluster.

use crate::info::Info;
use crate::link::{Link, Login, error_details};
use crate::script;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use redis::Value;
use std::collections::BTreeSet;
use std::time::Duration;
use tidemill_contract::config::{Sentinel, Valkey};
use tidemill_store_remote::adapter::CallError;
use tidemill_store_remote::dial::{Dialer, addresses};
use tidemill_store_remote::url::DatabaseUrl;

/// Below the caller's limit for a connect, so that the error contains the address of the server.
const SERVER_TIMEOUT: Duration = Duration::from_secs(3);
const REDIRECTS_MAX: usize = 3;

pub(crate) struct Lookup {
    pub(crate) config: Valkey,
    pub(crate) prefix: String,
    pub(crate) dialer: Dialer,
}

pub(crate) struct Primary {
    pub(crate) link: Link,
    pub(crate) info: Info,
    /// See [`crate::replicas::Replicas::new`].
    pub(crate) stored_replicas: Option<String>,
}

impl Lookup {
    pub(crate) async fn primary(&self) -> Result<Primary, CallError> {
        if let Some(sentinel) = &self.config.sentinel {
            let votes =
                sentinel.addresses.iter().map(|address| limited(address, self.ask(sentinel, address)));
            let address = majority("Sentinels", votes.collect()).await?;
            return limited(&address, self.follow(&address)).await;
        }
        let url = self.url()?;
        let seeds = addresses(&url.address);
        let mut attempts: FuturesUnordered<_> = seeds.map(|seed| limited(seed, self.follow(seed))).collect();
        let has_several = attempts.len() > 1;
        let mut errors = Vec::new();
        while let Some(attempt) = attempts.next().await {
            match attempt {
                Ok(primary) if has_several && !primary.info.is_cluster() => {
                    return Err(CallError::Unusable(
                        "valkey.address lists several servers, which requires cluster mode; list only the primary, or use valkey.sentinel".into(),
                    ));
                }
                Ok(primary) => return Ok(primary),
                Err(error) => errors.push(error),
            }
        }
        let error = errors.into_iter().max_by_key(is_unusable);
        Err(error.unwrap_or_else(|| CallError::Unusable("set valkey.address or valkey.sentinel".into())))
    }

    /// Checks that most shards redirect to `primary`. An isolated primary claims its slots until `cluster-node-timeout`.
    pub(crate) async fn verify_with_shards(&self, primary: &mut Primary) -> Result<(), CallError> {
        let link = &mut primary.link;
        let [slots] = link.send(redis::pipe().cmd("CLUSTER").arg("SLOTS")).await?;
        let mut shards = BTreeSet::new();
        for range in link.parse::<Vec<Vec<Value>>>(slots)? {
            let Some([host, port, ..]) = range.get(2).and_then(Value::as_sequence) else {
                return Err(link.unexpected());
            };
            let host: Option<String> = link.parse(host.clone())?;
            shards.insert(endpoint(&host.unwrap_or_default(), link.parse(port.clone())?, &link.address));
        }
        let votes = shards.iter().map(|shard| limited(shard, self.replication_id_through(shard)));
        if majority("shards", votes.collect()).await? != primary.info.replication_id() {
            return Err(CallError::Unknown(format!("{} is no longer the primary", link.address)));
        }
        Ok(())
    }

    fn url(&self) -> Result<DatabaseUrl, CallError> {
        DatabaseUrl::read(
            "valkey",
            self.config.url_file.as_deref(),
            self.config.address.as_deref().unwrap_or_default(),
        )
    }

    async fn replication_id_through(&self, address: &str) -> Result<String, CallError> {
        Ok(self.follow(address).await?.info.replication_id().to_owned())
    }

    /// Connects to `address`, follows the redirects of a Cluster, and checks the role.
    async fn follow(&self, address: &str) -> Result<Primary, CallError> {
        let url = self.url()?;
        let login = Login {
            section: "valkey",
            username: self.config.username.as_deref().or(url.username.as_deref()),
            password: url.password.as_deref(),
            username_file: self.config.username_file.as_deref(),
            password_file: self.config.password_file.as_deref(),
        };
        let mut pipeline = redis::pipe();
        pipeline.cmd("INFO").cmd("HGET").arg(script::key(&self.prefix, "store")).arg("replicas");
        let mut address = address.to_owned();
        for _ in 0..=REDIRECTS_MAX {
            let mut link = Link::open(&self.dialer.for_url(&url), &address, login).await?;
            if let Some(number) = url.database.as_deref().filter(|number| *number != "0") {
                let [response] = link.send(redis::pipe().cmd("SELECT").arg(number)).await?;
                link.parse::<()>(response)?;
            }
            let [info, stored] = link.send(&pipeline).await?;
            let info = Info(link.parse(info)?);
            if let Some(details) = error_details(&stored, "MOVED") {
                address = redirect(details, &address).ok_or_else(|| link.unexpected())?;
            } else if info.is_primary() {
                return Ok(Primary { stored_replicas: link.parse(stored)?, link, info });
            } else if info.is_cluster() || self.config.sentinel.is_some() {
                return Err(CallError::Unknown(format!(
                    "{address} is a replica; a failover may be in progress"
                )));
            } else {
                let role = if info.is_sentinel() { "Sentinel" } else { "replica" };
                return Err(CallError::Unusable(format!(
                    "{address} is a {role}; set valkey.address to the primary, or use valkey.sentinel"
                )));
            }
        }
        Err(CallError::Unknown(format!("too many redirects, the last one to {address}")))
    }

    async fn ask(&self, sentinel: &Sentinel, address: &str) -> Result<String, CallError> {
        let login = Login {
            section: "valkey.sentinel",
            password: None,
            username: sentinel.username.as_deref(),
            username_file: sentinel.username_file.as_deref(),
            password_file: sentinel.password_file.as_deref(),
        };
        let name = &sentinel.primary_name;
        let mut link = Link::open(&self.dialer, address, login).await?;
        let [response] =
            link.send(redis::pipe().cmd("SENTINEL").arg("GET-MASTER-ADDR-BY-NAME").arg(name)).await?;
        let (host, port) = link.parse::<Option<(String, u16)>>(response)?.ok_or_else(|| {
            CallError::Unusable(format!(
                "{address} does not monitor `{name}`; check valkey.sentinel.primaryName"
            ))
        })?;
        Ok(endpoint(&host, port, address))
    }
}

async fn limited<T>(address: &str, call: impl Future<Output = Result<T, CallError>>) -> Result<T, CallError> {
    let result = tokio::time::timeout(SERVER_TIMEOUT, call).await;
    let remedy = "check that it runs, and that valkey.tls matches its port";
    result.map_err(|_| {
        CallError::Unknown(format!("{address} did not respond within {SERVER_TIMEOUT:?}; {remedy}"))
    })?
}

/// Returns as soon as more than half of all voters agree.
async fn majority(
    voters: &str,
    mut pending: FuturesUnordered<impl Future<Output = Result<String, CallError>>>,
) -> Result<String, CallError> {
    let total = pending.len();
    let (mut votes, mut errors) = (Vec::new(), Vec::new());
    while let Some(vote) = pending.next().await {
        match vote {
            Ok(vote) if votes.iter().filter(|&other| *other == vote).count() >= total / 2 => return Ok(vote),
            Ok(vote) => votes.push(vote),
            Err(error) => errors.push(error),
        }
    }
    let text = format!("no majority of the {total} {voters} reports the same primary");
    // The order makes the text independent of the response times.
    Err(match errors.into_iter().max_by_key(|error| (is_unusable(error), error.to_string())) {
        Some(error) if is_unusable(&error) => error,
        Some(error) => CallError::Unknown(format!("{text}: {error}")),
        None => CallError::Unknown(text),
    })
}

fn is_unusable(error: &CallError) -> bool {
    matches!(error, CallError::Unusable(_))
}

/// The target of `MOVED <slot> <host>:<port>`.
fn redirect(details: &str, source: &str) -> Option<String> {
    let (host, port) = details.split_once(' ')?.1.rsplit_once(':')?;
    Some(endpoint(host, port.parse().ok()?, source))
}

/// Servers report IPv6 addresses without brackets. An empty host stands for the host of `source`.
fn endpoint(host: &str, port: u16, source: &str) -> String {
    if host.is_empty() {
        format!("{}:{port}", source.rsplit_once(':').map_or(source, |(host, _)| host))
    } else if host.contains(':') && !host.starts_with('[') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    #[test]
    fn a_redirect_can_have_a_name_an_ipv6_address_or_no_host() {
        for (details, target) in [("7 b:2", "b:2"), ("7 ::1:2", "[::1]:2"), ("7 :2", "a:2")] {
            assert_eq!(redirect(details, "a:1").as_deref(), Some(target));
        }
    }

    #[test]
    fn unreachable_voters_count_against_the_majority() {
        let elect = |votes: &[Option<&str>]| {
            let results =
                votes.iter().map(|vote| vote.map(str::to_owned).ok_or(CallError::Unknown("down".into())));
            majority("Sentinels", results.map(std::future::ready).collect()).now_or_never().unwrap().ok()
        };
        assert_eq!(elect(&[Some("a"), Some("b"), Some("b")]).as_deref(), Some("b"));
        assert_eq!(elect(&[Some("a"), None, None]), None);
        assert_eq!(elect(&[Some("a"), Some("a"), Some("b"), None]), None);
    }
}
