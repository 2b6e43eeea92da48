//! Lagging queues share their reads and their messages.

use super::replay::neighbors;
use super::values::{offsets, windowed};
use super::world::World;
use futures::future::join_all;
use std::sync::Arc;
use tidemill_core::partition::Offset;
use tidemill_core::queue::queue_index::BLOCK_OFFSETS;

const LARGE_BUDGET: usize = 64 << 20;

/// Offline sessions of one partition, each with the offsets of its backlog. Their messages alternate in the log.
async fn interleaved(world: &World, sessions: usize, each: usize) -> Vec<(String, Vec<Offset>)> {
    let mut backlogs = Vec::from_iter(neighbors(world, "c", "own").take(sessions).map(|id| (id, Vec::new())));
    for (id, _) in &backlogs {
        world.away(id, id).await;
    }
    for _ in 0..each {
        for (id, expected) in &mut backlogs {
            expected.push(world.publish_text(id, "x").await[0].1);
        }
    }
    world.until(|| world.metrics.records_read.get() == (sessions * each) as u64).await;
    backlogs
}

async fn receive(world: &World, (id, expected): &(String, Vec<Offset>), window: u16) {
    let client = world.attach(windowed(id, window)).await.unwrap();
    assert_eq!(offsets(&world.receive_all(&client, expected.len()).await), *expected, "{id}");
}

#[tokio::test]
async fn sessions_that_return_one_after_another_read_the_log_about_once() {
    for (index_block, is_restarted) in [(BLOCK_OFFSETS, false), (BLOCK_OFFSETS, true), (64, true)] {
        let mut world = World::with_read_bytes(index_block, LARGE_BUDGET).await;
        let backlogs = interleaved(&world, 100, 30).await;
        if is_restarted {
            world.stop().await;
            world = world.crash(2).await;
        }

        // Each session needs an earlier record than the one before it.
        for backlog in backlogs.iter().rev() {
            receive(&world, backlog, 100).await;
        }

        let read = world.metrics.records_read_behind.get();
        assert!(read <= 2 * 3_000, "{read} records read, blocks of {index_block}, restart: {is_restarted}");
    }
}

#[tokio::test]
async fn sessions_that_return_together_share_their_passes_over_a_log_that_exceeds_the_cache() {
    let world = World::with_read_bytes(512, 512 << 10).await;
    let backlogs = interleaved(&world, 200, 40).await;
    world.stop().await;
    let world = world.crash(2).await;

    join_all(backlogs.iter().map(|backlog| receive(&world, backlog, 100))).await;

    let read = world.metrics.records_read_behind.get();
    assert!(read <= 4 * 8_000, "{read} records read");
}

#[tokio::test]
async fn slow_sessions_do_not_read_their_backlog_again_for_each_window() {
    let world = World::with_read_bytes(BLOCK_OFFSETS, LARGE_BUDGET).await;
    let ids = Vec::from_iter(neighbors(&world, "c", "slow").take(40));
    for id in &ids {
        world.away(id, "a").await;
    }
    let (mut expected, payload) = (Vec::new(), "x".repeat(4_000));
    for _ in 0..300 {
        expected.push(world.publish_text("a", &payload).await[0].1);
    }
    world.until(|| world.metrics.records_read.get() == 300).await;
    world.stop().await;
    let world = world.crash(2).await;

    let backlogs = Vec::from_iter(ids.into_iter().map(|id| (id, expected.clone())));
    join_all(backlogs.iter().map(|backlog| receive(&world, backlog, 5))).await;

    assert_eq!(world.metrics.records_read_behind.get(), 300);
}

#[tokio::test]
async fn a_large_message_is_in_memory_once_for_all_partitions_even_without_a_cache() {
    let world = World::with_read_bytes(BLOCK_OFFSETS, 0).await;
    let ids = Vec::from_iter((0..8).map(|number| format!("device-{number}")));
    for id in &ids {
        world.away(id, "firmware").await;
    }
    assert_eq!(world.publish_text("firmware", &"x".repeat(100_000)).await.len(), 2);
    world.until(|| world.metrics.records_read.get() == 2).await;
    world.stop().await;
    let world = world.crash(2).await;

    let mut messages = Vec::new();
    for id in &ids {
        let client = world.attach(windowed(id, 1)).await.unwrap();
        messages.push(world.deliveries(&client, 1).await.remove(0).message);
    }

    assert!(messages.iter().all(|message| Arc::ptr_eq(message, &messages[0])));
}
