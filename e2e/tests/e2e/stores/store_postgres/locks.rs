//! Concurrent calls, and clients that stop during a call.

use super::shared;
use super::writer::{PARTITIONS, Writer, at, entries, record};
use anyhow::Result;
use futures::future::try_join_all;
use std::net::SocketAddr;
use tidemill_contract::config::Postgres;
use tidemill_e2e::stores::store_name;
use tidemill_store::LEAP;
use tidemill_store_remote::adapter::CallError;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

#[tokio::test]
async fn eight_writers_on_all_partitions_do_not_deadlock() -> Result<()> {
    let config = &shared().await.config(&store_name("writers"));
    let appends: &Vec<_> = &(0..PARTITIONS).map(|partition| entries(partition, 1, 200)).collect();
    let writers = (1..=8).map(|process| async move {
        let (mut writer, mut offsets) = (Writer::create(config).await?, Vec::new());
        writer.call.process = process;
        for round in 0..25 {
            let offset = writer.append(appends).await?;
            let call = writer.next_call();
            writer.connection.trim(call, at(round), offset).await?;
            offsets.push(offset);
        }
        anyhow::Ok(offsets)
    });

    let mut offsets = try_join_all(writers).await?.concat();
    offsets.sort_unstable();
    assert_eq!(offsets, (0..200).collect::<Vec<_>>());
    Ok(())
}

#[tokio::test]
async fn a_trim_during_a_read_removes_nothing_from_the_page() -> Result<()> {
    let (servers, name) = (shared().await, store_name("page"));
    let mut writer = Writer::create(&servers.config(&name)).await?;
    writer.append(&[entries(0, 3, 10)]).await?;
    // The lock stops the read between the head and the entries.
    let admin = servers.primary().client().await?;
    admin.batch_execute(&format!("SET search_path = {name}; BEGIN; LOCK batches")).await?;
    let reading = tokio::spawn(async move { writer.read(0).await });
    servers.primary().wait_for(&is_awaited(&name, "batches")).await?;

    let trim =
        "SELECT v1_delete_batches(0, 0, 2); UPDATE heads SET start_offset = 2 WHERE end_offset = 3; COMMIT";
    admin.batch_execute(trim).await?;

    let page = reading.await??;
    assert_eq!((page.bounds.start, page.entries.len()), (0, 3));
    Ok(())
}

#[tokio::test]
async fn a_call_waits_for_a_replacement_and_is_then_rejected() -> Result<()> {
    let (servers, name) = (shared().await, store_name("replace"));
    let config = servers.config(&name);
    let (mut replacer, mut late) = (Writer::create(&config).await?, Writer::open(&config, 2).await?);
    let admin = servers.primary().client().await?;
    admin.batch_execute(&format!("BEGIN; LOCK {name}.heads")).await?;
    let replacing = tokio::spawn(async move { replacer.connection.replace(1, &record(2)).await });
    servers.primary().wait_for(&is_awaited(&name, "heads")).await?;
    let appending = tokio::spawn(async move { late.append_one().await });
    servers.primary().wait_for(&is_awaited(&name, "store")).await?;

    admin.batch_execute("COMMIT").await?;

    assert_eq!((replacing.await?, appending.await?), (Ok(()), Err(CallError::Changed)));
    let mut restarted = Writer::open(&config, 3).await?;
    restarted.call.epoch = 2;
    assert_eq!(restarted.append_one().await?, 2 * LEAP);
    Ok(())
}

fn is_awaited(schema: &str, table: &str) -> String {
    format!("EXISTS (SELECT FROM pg_locks WHERE relation = '{schema}.{table}'::regclass AND NOT granted)")
}

#[tokio::test]
async fn a_client_that_sends_no_sync_and_reads_no_response_holds_no_lock() -> Result<()> {
    let (servers, name) = (shared().await, store_name("stalled"));
    let (config, primary) = (servers.config(&name), servers.primary());
    let mut writer = Writer::create(&config).await?;
    writer.append(&[entries(0, 1, 9 << 20)]).await?;
    let mut open_sockets = Vec::new();

    for (process, is_read) in [(2, true), (3, false)] {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let relayed = Postgres { address: listener.local_addr()?.to_string(), ..config.clone() };
        tokio::spawn(async move {
            let mut stalled = Writer::open(&relayed, process).await?;
            if is_read {
                stalled.read(0).await.map(drop)
            } else {
                Ok(stalled.append_one().await.map(drop)?)
            }
        });
        open_sockets.push(relay_until_call(listener, primary.address).await?);
        primary.wait_for(&format!("{process} IN (SELECT process FROM {name}.lanes)")).await?;
    }

    assert_eq!(writer.append_one().await, Ok(2));
    assert_eq!(writer.connection.replace(1, &record(2)).await, Ok(()));
    Ok(())
}

/// Relays one connection up to the Execute message of its first `CALL`. Returns the open socket to the server.
async fn relay_until_call(listener: TcpListener, target: SocketAddr) -> Result<TcpStream> {
    let (mut client, mut server) = (listener.accept().await?.0, TcpStream::connect(target).await?);
    let ((mut from_client, mut to_client), (mut from_server, mut to_server)) =
        (client.split(), server.split());
    let requests = async {
        // The startup message has no type byte.
        let (mut kind, mut is_call) = (None, false);
        loop {
            let length = from_client.read_u32().await?;
            let mut body = vec![0; usize::try_from(length)? - 4];
            from_client.read_exact(&mut body).await?;
            to_server.write_all(&[kind.as_slice(), &length.to_be_bytes(), &body].concat()).await?;
            is_call |= body.windows(5).any(|text| text == b"CALL ");
            if is_call && kind == Some(b'E') {
                return anyhow::Ok(());
            }
            kind = Some(from_client.read_u8().await?);
        }
    };
    tokio::select! {
        relayed = requests => relayed?,
        _ = tokio::io::copy(&mut from_server, &mut to_client) => anyhow::bail!("the server closed the connection"),
    }
    Ok(server)
}
