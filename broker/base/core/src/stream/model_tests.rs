//! Random schedules for the log, timestamps, `last` and the archive. They cover stale owners, clock steps, duplicates,
//! commits with an unknown outcome, slow uploads, cleanup and power failures. The model simulates the broker's tasks,
//! and can disable one of their rules.

use super::call::{Query, keep_oldest};
use super::entry::{Entry, Logged, Place, Run};
use super::fixture::{Checked, RULES, Random, State, at, check, logged, reading, record, taking};
use super::manifest::{Block, Source};
use super::partition::{Draft, GRACE_MS, StreamPartition};
use super::rules::{ArchiveRules, Rules};
use super::segment::Segment;
use super::timestamp::Timestamp;
use super::token::{Start, Token};
use crate::partition::{Offset, Partition};
use crate::record::Record;
use crate::topic::TopicName;
use proptest::prelude::*;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const ARCHIVE: ArchiveRules = ArchiveRules { hot_ms: 20, hot_bytes: 1_000, every_ms: 30, segment_bytes: 400 };
const SMALL: Rules = Rules { block_bytes: 150, archive: Some(ARCHIVE), ..RULES };
/// The lower 40 bits of the offset wrap soon.
const FIRST: Offset = (1 << 40) - 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Rule {
    Leap,
    ForgetLostIds,
    CommitBeforeTrim,
    SyncBeforeTrim,
    StopWhenTrimmed,
    MarkFirst,
    RecordUploads,
}

struct Owner {
    epoch: u32,
    core: StreamPartition,
    upload: Option<Segment>,
}

#[derive(Default)]
struct Shard {
    number: u16,
    without: Option<Rule>,
    now_ms: u64,
    log: BTreeMap<Offset, Logged>,
    start: Offset,
    end: Offset,
    synced_end: Offset,
    state: State,
    synced_state: State,
    backup: State,
    epoch: u32,
    /// The present one first.
    owners: Vec<Owner>,
    files: BTreeMap<String, Arc<Run>>,
    /// Each message has a topic of its own, which its repeats share.
    sent: Vec<Record>,
    taken: BTreeSet<TopicName>,
}

impl Shard {
    fn keeps(&self, rule: Rule) -> bool {
        self.without != Some(rule)
    }

    fn take_over(&mut self) {
        self.epoch += 1;
        let mut core = self.state.load(self.number, SMALL, self.now_ms);
        core.handle_end(FIRST);
        self.owners.insert(0, Owner { epoch: self.epoch, core, upload: None });
        self.owners.truncate(3);
    }

    fn commit(&mut self, owner: usize) -> bool {
        if owner == 0 {
            self.state.store(&mut self.owners[0].core);
        }
        owner == 0
    }

    fn append(&mut self, random: &mut Random, ms: u64, has_cuts: bool) {
        let sequence = self.sent.len() as u64;
        // Both rules for duplicates are in use, as around the switch of the storage format.
        let (unique_id, mark) = (Some(sequence.into()), random.below(2) == 0);
        let new = Record { unique_id, mark, ..record(sequence, &sequence.to_string(), "1") };
        let record =
            match self.sent.iter().nth_back(random.below(6)).cloned().filter(|_| random.below(6) == 0) {
                Some(first) if has_cuts || random.below(2) == 0 => {
                    Record { origin: new.origin, mark, ..first }
                }
                Some(first) => {
                    // A producer that was replaced. Without the id, only its sequence tells.
                    return self.push(ms, &Record { unique_id: None, ..first });
                }
                None => new,
            };
        self.push(ms, &record);
        self.sent.push(record);
    }

    fn push(&mut self, ms: u64, record: &Record) {
        self.log.insert(self.end, logged(self.end, ms, record));
        self.end += 1;
    }

    fn fold(&mut self, owner: usize, most: usize) {
        if self.owners[owner].core.folded() < self.start && self.keeps(Rule::StopWhenTrimmed) {
            return;
        }
        let core = &mut self.owners[owner].core;
        let mut records = self.log.range(core.folded()..);
        for (_, record) in records.by_ref().take(most) {
            assert_eq!(core.handle_record(record.clone()), Ok(true));
        }
        if records.next().is_none() {
            core.handle_end(self.end);
        }
    }

    fn block(&self, block: &Block) -> Option<Run> {
        let records = self.log.range(block.first..block.end).map(|(_, record)| record.clone());
        (block.first >= self.start).then(|| block.replay(Partition(self.number), records).unwrap())
    }

    fn draft(&self, owner: usize, query: &Query) -> Result<Draft, &'static str> {
        let core = &self.owners[owner].core;
        let runs = |place: Place| match core.source(place)? {
            Source::Log(block) => self.block(&block).map(Arc::new),
            Source::Archive(segment) => self.files.get(&segment.name.to_string()).cloned(),
        };
        let draft = core.draft(query, &runs).unwrap();
        check(owner > 0 || draft.lacks.is_none(), "what the state names is there").map(|()| draft)
    }

    fn take(&mut self, owner: usize) -> Checked {
        let draft = self.draft(owner, &taking("once", 3))?;
        let (page, effects) = self.owners[owner].core.accept(draft);
        if effects.must_commit && self.keeps(Rule::MarkFirst) && !self.commit(owner) {
            return Ok(());
        }
        check(
            page.offers.iter().all(|offer| self.taken.insert(offer.entry.message.topic.clone())),
            "1 is never delivered twice",
        )
    }

    fn archive(&mut self, owner: usize, number: u32) {
        let Owner { epoch, core, upload } = &mut self.owners[owner];
        core.handle_tick();
        if let Some(segment) = upload.take() {
            return core.handle_archived(segment);
        }
        let Some((blocks, segment)) = core.plan_segment(*epoch, number) else { return };
        let Some(runs) = blocks.iter().map(|block| self.block(block)).collect::<Option<Vec<_>>>() else {
            return;
        };
        if self.keeps(Rule::RecordUploads) {
            self.owners[owner].core.begin_upload(segment.name);
            if !self.commit(owner) {
                return;
            }
            self.synced_state = self.state.clone();
        }
        let entries = runs.into_iter().flat_map(|run| run.entries).collect();
        self.files.insert(
            segment.name.to_string(),
            Arc::new(Run { offsets: segment.name.first..segment.name.end, entries }),
        );
        self.owners[owner].upload = Some(segment);
    }

    fn trim(&mut self, owner: usize) {
        if self.keeps(Rule::CommitBeforeTrim) && !self.commit(owner) {
            return;
        }
        if self.keeps(Rule::SyncBeforeTrim) {
            self.synced_state = self.state.clone();
        }
        self.start = self.start.max(self.owners[owner].core.seam());
        self.log = self.log.split_off(&self.start);
    }

    /// A former owner may have been suspended right after its commit. Every file counts as old.
    fn sweep(&mut self, owner: usize) -> Checked {
        let Owner { core, upload: None, .. } = &mut self.owners[owner] else { return Ok(()) };
        let sweep = core.plan_sweep(self.files.keys().map(|file| (file.as_str(), 0)));
        core.handle_swept(&sweep);
        self.files.retain(|file, _| !sweep.deletable.contains(file));
        self.commit(owner);
        self.synced_state = self.state.clone();
        check(owner > 0 || sweep.unknown.is_empty(), "the present owner knows every file")
    }

    /// Starts the previous backup, and takes the next one.
    fn sweep_by_copy(&mut self) -> Checked {
        let copy = std::mem::replace(&mut self.backup, self.state.clone());
        let copy = copy.load(self.number, SMALL, self.now_ms);
        let sweep = copy.plan_sweep(self.files.keys().map(|file| (file.as_str(), 0)));
        let mut live = self.owners[0].core.readable_segments();
        check(live.all(|one| !sweep.deletable.contains(&one.name.to_string())), "a copy deletes no live file")
    }

    fn cut_power(&mut self, random: &mut Random) {
        self.end = self.end.saturating_sub(random.of(&[0, 2, 9, 40])).max(self.synced_end).max(self.start);
        self.log.split_off(&self.end);
        if random.below(2) == 0 {
            self.state = self.synced_state.clone();
        }
        self.owners.clear();
        self.take_over();
        if self.keeps(Rule::ForgetLostIds) {
            self.owners[0].core.handle_cut(self.end);
        }
        self.commit(0);
        self.end = self.end.max(self.owners[0].core.folded()) + if self.keeps(Rule::Leap) { 200 } else { 0 };
        self.sync();
    }

    fn sync(&mut self) {
        (self.synced_end, self.synced_state) = (self.end, self.state.clone());
    }
}

#[derive(Clone)]
struct Reader {
    last: String,
    got: Vec<Vec<Entry>>,
}

impl Reader {
    fn new(partitions: usize) -> Self {
        Self { last: Token(Vec::new()).to_text(), got: vec![Vec::new(); partitions] }
    }

    /// Whether there is more.
    fn receive(
        &mut self,
        shards: &[Shard],
        most: usize,
        mut owner_of: impl FnMut(&Shard) -> usize,
    ) -> Result<bool, &'static str> {
        let mut pages = Vec::new();
        for (shard, start) in shards.iter().zip(Token::parse(&self.last, 3).unwrap().0) {
            let (owner, query) = (owner_of(shard), reading(start, most));
            if shard.owners[owner].core.needs_end(&query) {
                return Ok(false);
            }
            pages.push(shard.draft(owner, &query)?.page);
        }
        keep_oldest(&mut pages, most, usize::MAX);
        check(
            pages.iter().map(|page| page.offers.len()).sum::<usize>() <= most,
            "an answer has at most max",
        )?;
        self.last = Token(pages.iter().map(|page| Start::At(page.position)).collect()).to_text();
        for (got, page) in self.got.iter_mut().zip(&pages) {
            got.extend(page.offers.iter().map(|offer| offer.entry.clone()));
        }
        Ok(pages.iter().any(|page| page.has_more))
    }
}

fn run(seed: u64, without: Option<Rule>) -> Checked {
    let (random, has_cuts) = (&mut Random(seed), seed.is_multiple_of(2));
    let (mut now_ms, mut skew_ms) = (2 * GRACE_MS, 0);
    let new = |number| Shard { number, without, now_ms, end: FIRST, synced_end: FIRST, ..Shard::default() };
    let mut shards: Vec<_> = (0..random.of(&[1, 2, 3])).map(new).collect();
    shards.iter_mut().for_each(Shard::take_over);
    let (count, mut readers) = (shards.len(), vec![Reader::new(shards.len()); 3]);
    let any_owner = |random: &mut Random, shard: &Shard| random.of(&[0, 0, 0, 0, 1, 2]) % shard.owners.len();
    for step in 0..600 {
        now_ms += random.of(&[0, 0, 0, 1, 2, 5]);
        let shard = &mut shards[random.below(count)];
        let owner = any_owner(random, shard);
        shard.now_ms = now_ms;
        shard.owners[owner].core.handle_time(at(now_ms));
        match random.below(100) {
            0..28 => shard.append(random, now_ms.saturating_add_signed(skew_ms), has_cuts),
            28..46 => shard.fold(owner, random.of(&[1, 4, 12])),
            46..52 => _ = shard.commit(owner),
            52..70 => _ = readers[random.below(3)].receive(&shards, 6, |shard| any_owner(random, shard))?,
            70..74 if !has_cuts => shard.take(owner)?,
            74..87 => shard.archive(owner, step),
            87..92 => shard.trim(owner),
            92..94 => shard.sweep(owner)?,
            94..96 => skew_ms += random.of(&[-300, -60, -3, 3, 40, 90]),
            96..98 if has_cuts => shards.iter_mut().for_each(|shard| shard.cut_power(random)),
            96 => shard.take_over(),
            98 => shard.sweep_by_copy()?,
            97 => {
                shard.commit(0);
                shard.take_over();
            }
            _ => shard.sync(),
        }
    }
    finish(&mut shards, readers, has_cuts)
}

fn finish(shards: &mut [Shard], mut readers: Vec<Reader>, has_cuts: bool) -> Checked {
    for shard in shards.iter_mut() {
        shard.fold(0, usize::MAX);
        shard.owners[0].upload = None;
        shard.sweep(0)?;
    }
    readers.insert(0, Reader::new(shards.len()));
    for reader in &mut readers {
        while reader.receive(shards, 50, |_| 0)? {}
    }
    let mut timestamps = BTreeSet::<Timestamp>::new();
    for (index, (shard, all)) in shards.iter().zip(&readers[0].got).enumerate() {
        check(
            all.is_sorted_by_key(|entry| entry.timestamp)
                && all.iter().all(|entry| timestamps.insert(entry.timestamp)),
            "timestamps rise and are unique",
        )?;
        let topics: BTreeSet<_> = all.iter().map(|entry| &entry.message.topic).collect();
        check(topics.len() == all.len(), "a repeat is not delivered")?;
        let in_log: Vec<_> =
            shard.log.values().map(|record| Record::decode(record.bytes.clone()).unwrap()).collect();
        let stored = if has_cuts { &in_log } else { &shard.sent };
        check(
            stored.iter().all(|record| topics.contains(&record.message.topic)),
            "nothing that is stored is lost",
        )?;
        for reader in &readers {
            // A reader may have what a power cut took later.
            let got = reader.got[index].iter().filter(|got| {
                !has_cuts || all.binary_search_by_key(&got.offset, |entry| entry.offset).is_ok()
            });
            check(got.eq(all), "each reader gets each message once, with the same timestamp")?;
        }
    }
    for shard in shards {
        let core = &mut shard.owners[0].core;
        core.rules.retention_bytes = 0;
        core.handle_tick();
        let start = core.seam();
        shard.sweep(0)?;
        check(shard.files.values().all(|run| run.offsets.end > start), "retention deletes its files")?;
    }
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn every_stored_message_reaches_every_reader_once_with_one_timestamp(seed in any::<u64>().no_shrink()) {
        prop_assert_eq!(run(seed, None), Ok(()));
    }
}

#[test]
fn the_model_notices_each_rule_that_is_left_out() {
    use Rule::*;
    for rule in
        [Leap, ForgetLostIds, CommitBeforeTrim, SyncBeforeTrim, StopWhenTrimmed, MarkFirst, RecordUploads]
    {
        assert!((0..500).any(|seed| run(seed, Some(rule)).is_err()), "{rule:?}");
    }
}
