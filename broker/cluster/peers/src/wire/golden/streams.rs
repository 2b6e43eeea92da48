//! Sample requests and results of streams.

use super::values::{filter, record};
use tidemill_cluster_api::StreamResult;
use tidemill_core::partition::Partition;
use tidemill_core::stream::call::{
    Appended, ConsumerStatus, History, Offer, OwnerStatus, Page, PeerCall, Query, Refusal, Reply,
    Request as Operation, Taker,
};
use tidemill_core::stream::entry::Entry;
use tidemill_core::stream::key::Address;
use tidemill_core::stream::receipt::{Receipt, Verdict};
use tidemill_core::stream::timestamp::Timestamp;
use tidemill_core::stream::token::{Position, Start};
use tidemill_core::stream::wake::WakeKey;

const TIMESTAMP: Timestamp = Timestamp((1 << 64) | 2);
const POSITION: Position = Position { identity: 7, offset: 500, ms: 9 };
const RECEIPT: Receipt = Receipt { partition: Partition(6), offset: 500, attempt: 2, identity: 7 };

pub(super) fn stream_calls() -> Vec<PeerCall> {
    let plain = |start| Query { start, most: 10, bytes: 300, filter: None, taker: None, is_fresh: false };
    let taker = Some(Taker { consumer: "c".into(), visibility_ms: 30, is_alone: true });
    let verdicts =
        [Verdict::Ack, Verdict::Retry { delay_ms: 3 }, Verdict::Extend { by_ms: 4 }, Verdict::Release];
    let operations = [
        Operation::Read(Query {
            filter: Some(filter("a/#")),
            taker,
            is_fresh: true,
            ..plain(Start::Earliest)
        }),
        Operation::Read(plain(Start::Latest)),
        Operation::Read(plain(Start::After(TIMESTAMP))),
        Operation::Read(plain(Start::At(POSITION))),
        Operation::WatchKeys { version: 3 },
        Operation::Settle { consumer: "c".into(), verdicts: verdicts.map(|one| (RECEIPT, one)).into() },
        Operation::Reclaim { consumer: "c".into() },
        Operation::Forget { consumer: "c".into() },
        Operation::Timestamps(vec![Appended { offset: 500, random: 5, unique_id: Some(8) }]),
        Operation::Status,
        Operation::AcceptLoss,
        Operation::ConfirmRestore,
        Operation::History(plain(Start::Latest)),
        Operation::Consumers { from: "c".into(), limit: 2 },
        Operation::Reset { consumer: "c".into(), start: Start::Earliest },
        Operation::Purge,
    ];
    let address = Address { stream: "s".into(), partition: Partition(6) };
    let calls = operations.into_iter().map(|request| PeerCall::Owner { address: address.clone(), request });
    calls.chain([PeerCall::News { catalog: "{}".into(), full: vec!["s".into()] }]).collect()
}

pub(super) fn stream_results() -> Vec<StreamResult> {
    let entry = Entry { offset: 499, timestamp: TIMESTAMP, message: record().message };
    let page = Page {
        offers: vec![Offer { entry, attempt: 2 }],
        position: POSITION,
        delivered_ms: 3,
        version: 4,
        due_in_ms: Some(5),
        missed_until_ms: Some(6),
        has_more: true,
        is_repositioned: false,
        is_blocked: true,
        is_start_ignored: false,
    };
    let status = OwnerStatus {
        hot_messages: 1,
        hot_bytes: 2,
        archived_messages: 3,
        archived_bytes: 4,
        segments: 5,
        consumers: 6,
        last: Some(TIMESTAMP),
        trouble: Some("t".into()),
    };
    let consumer =
        ConsumerStatus { name: "c".into(), offset: 1, lag: 2, unfinished: 3, attempt_max: 4, used_ms: 5 };
    vec![
        Ok(Reply::Done),
        Ok(Reply::History(History { page: page.clone(), end: POSITION, scanned_to: TIMESTAMP })),
        Ok(Reply::Consumers(vec![consumer])),
        Ok(Reply::Page(page)),
        Ok(Reply::Page(Page { is_repositioned: true, ..Page::default() })),
        Ok(Reply::Ignored(vec![RECEIPT])),
        Ok(Reply::Timestamps(vec![TIMESTAMP])),
        Ok(Reply::Status(status)),
        Ok(Reply::Changed(false)),
        Ok(Reply::Woken { version: 4, keys: vec![WakeKey::UNFILTERED] }),
        Err(Refusal::NotOwner),
        Err(Refusal::Unavailable("r".into())),
        Err(Refusal::Foreign),
        Err(Refusal::TooManyConsumers),
        Err(Refusal::Damaged { reason: "r".into(), behind: Start::Behind { from: 400, position: POSITION } }),
    ]
}
