//! The archives of streams on real stores, and what a broker does when they fail. A server takes seconds to start, so each
//! has one test of several steps.

mod backups;
mod chat;
mod files;
mod folder;
pub(crate) mod servers;

use anyhow::{Context, Result};
use base64::prelude::{BASE64_STANDARD, Engine};
use chat::Chat;
use ring::rand::{SecureRandom, SystemRandom};
use rustix::process::Signal;
use servers::Server;
use tidemill_contract::streams::StreamArchive;

#[tokio::test]
async fn a_stream_in_s3_outlasts_a_store_that_freezes_or_is_killed() -> Result<()> {
    let server = Server::s3().await?;
    check_bucket(&server.archive).await?;

    check_stream(&server, &[Signal::STOP, Signal::KILL]).await
}

#[tokio::test]
async fn a_stream_in_hdfs_outlasts_a_store_that_freezes_or_is_killed() -> Result<()> {
    let server = Server::hdfs().await?;
    files::are_kept_and_their_damage_is_noticed(&server.archive).await?;

    check_stream(&server, &[Signal::STOP, Signal::KILL]).await
}

#[tokio::test]
async fn a_stream_in_azure_outlasts_a_store_that_freezes() -> Result<()> {
    let server = Server::azure().await?;
    let token =
        format!("AZURE_STORAGE_ACCOUNT_NAME=account\nAZURE_STORAGE_SAS_TOKEN=?{}", servers::azure_token()?);
    check_bucket(&server.archive).await.context("with the account's key")?;
    check_bucket(&server.with_credentials("token", &token)?).await.context("with a token")?;

    check_stream(&server, &[Signal::STOP]).await
}

#[tokio::test]
async fn the_client_for_google_keeps_a_stream_on_a_server_with_its_xml_api() -> Result<()> {
    let server = Server::google().await?;
    files::are_kept_and_their_damage_is_noticed(&server.archive).await?;

    check_stream(&server, &[]).await
}

async fn check_bucket(archive: &StreamArchive) -> Result<()> {
    files::are_kept_and_their_damage_is_noticed(archive).await.context("files")?;
    files::a_missing_bucket_is_no_damage(archive).await.context("a missing bucket")?;
    files::changed_credentials_count_and_are_not_shown(archive).await.context("credentials")
}

async fn check_stream(server: &Server, faults: &[Signal]) -> Result<()> {
    let mut chat = Chat::start(&server.archive).await?;
    chat.is_read_across_the_seam().await.context("the seam")?;
    for &fault in faults {
        chat.prepare_outage().await?;
        if fault == Signal::KILL { server.process.kill() } else { server.process.freeze() }?;
        chat.is_full_alone().await.with_context(|| format!("during {fault:?}"))?;
        if fault == Signal::KILL { server.process.relaunch() } else { server.process.thaw() }?;
        chat.recovers().await.with_context(|| format!("after {fault:?}"))?;
    }
    chat.is_deleted_with_its_files().await
}

/// Text that compression shrinks by a quarter at most.
fn noise(bytes: usize) -> String {
    let mut random = vec![0; bytes / 4 * 3];
    SystemRandom::new().fill(&mut random).expect("the system has random numbers");
    BASE64_STANDARD.encode(random)
}
