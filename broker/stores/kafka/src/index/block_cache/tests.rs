use super::*;
use bytes::Bytes;

/// A partition of the index topic. Every third place has no record, as where a transaction ended.
struct Topic {
    start: IndexOffset,
    blocks: Vec<(IndexOffset, Block)>,
    reads: usize,
}

impl Topic {
    /// Blocks of ten offsets; behind each fifth one ten offsets are missing.
    fn new(count: u64, bytes: usize) -> Self {
        let bytes = Bytes::from(vec![1; bytes]);
        let block = |number: u64| {
            let first = 10 * (number + number / 5);
            (number + number / 2, Block { first, end: first + 10, bytes: bytes.clone() })
        };
        Self { start: 0, blocks: (0..count).map(block).collect(), reads: 0 }
    }

    fn end(&self) -> IndexOffset {
        self.blocks.last().map_or(self.start, |(place, _)| place + 2)
    }

    fn read(&mut self, range: Range) -> Piece {
        self.reads += 1;
        let mut piece = Piece { next: range.at, ..Piece::default() };
        for (place, block) in self.blocks.iter().filter(|(place, _)| *place >= range.at) {
            if *place >= range.until {
                return Piece { next: range.until, ..piece };
            }
            if bytes(&piece.blocks) >= BLOCKS_BYTES_MAX {
                return piece;
            }
            piece.blocks.push(block.clone());
            piece.next = place + 1;
        }
        Piece { is_last: true, ..piece }
    }

    fn search(&mut self, cache: &mut BlockCache, from: Offset) -> Found {
        loop {
            match cache.search(from) {
                Step::Found(found) => return found,
                Step::Measure => cache.measure(self.start, self.end()),
                Step::Read(range) => {
                    let piece = self.read(range);
                    cache.add(range, piece);
                }
            }
        }
    }

    fn first_above(&self, from: Offset) -> Option<&Block> {
        self.blocks.iter().map(|(_, block)| block).find(|block| block.end > from)
    }
}

#[test]
fn every_offset_is_found_whatever_was_searched_before() {
    let mut topic = Topic::new(3_000, 20_000);
    let mut cache = BlockCache::default();
    let last = topic.blocks.last().unwrap().1.end;

    for step in 0..2_000 {
        let from = (step * 7_919) % (last + 20);
        let found = topic.search(&mut cache, from);
        assert_eq!(found.blocks.first(), topic.first_above(from), "from {from}");
        assert!(found.blocks.is_sorted_by(|one, next| one.end <= next.first));
        let skipped = topic.blocks.iter().filter(|(place, _)| *place < found.place);
        assert!(skipped.clone().all(|(_, block)| block.end <= from), "from {from}, place {}", found.place);
        if step % 3 == 0 {
            cache.evict(usize::try_from(step).unwrap());
        }
    }
}

#[test]
fn a_search_reads_a_small_part_of_the_topic() {
    let mut topic = Topic::new(100_000, 50_000);
    let mut cache = BlockCache::default();

    topic.search(&mut cache, 700_000);
    let first = topic.reads;
    topic.search(&mut cache, 700_100);

    assert!(first <= 14, "{first} reads for 5 GB");
    assert!(topic.reads <= first + 1);
}

#[test]
fn the_blocks_of_a_commit_that_was_repeated_count_once() {
    let mut topic = Topic::new(3, 10);
    let repeated: Vec<_> = topic.blocks.iter().map(|(place, block)| (place + 10, block.clone())).collect();
    topic.blocks.extend(repeated);
    let mut cache = BlockCache::default();

    let found = topic.search(&mut cache, 0);

    assert_eq!(found.blocks.len(), 3);
    assert_eq!(topic.search(&mut cache, found.blocks[2].end).blocks, []);
}

#[test]
fn what_was_written_here_is_not_read_and_follows_what_was() {
    let mut topic = Topic::new(10, 10);
    let mut cache = BlockCache::default();
    let older = topic.search(&mut cache, 0).blocks;
    let end = older.last().unwrap().end;
    let new = |number| Block { first: end + number, end: end + number + 1, bytes: Bytes::from_static(b"n") };

    cache.push(new(0));
    cache.push(new(1));

    assert_eq!(topic.search(&mut cache, end).blocks, [new(0), new(1)]);
    assert_eq!(cache.recent(end + 1), Some(vec![new(1)]));
    assert_eq!(cache.recent(end + 2), Some(vec![]));
    assert_eq!(cache.recent(end - 1), None);
    assert_eq!(topic.reads, 1);
}

#[test]
fn what_was_written_here_and_forgotten_again_is_read() {
    let mut topic = Topic::new(10, RECENT_BYTES_MAX);
    let written = topic.blocks.split_off(5);
    let mut cache = BlockCache::default();
    let end = topic.first_above(0).unwrap().first + 1_000;
    assert_eq!(topic.search(&mut cache, end).blocks, []);

    for (place, block) in written {
        topic.blocks.push((place, block.clone()));
        cache.push(block);
    }

    for from in 0..130 {
        let found = cache.recent(from).unwrap_or_else(|| topic.search(&mut cache, from).blocks);
        assert_eq!(found.first(), topic.first_above(from), "from {from}");
    }
}

#[test]
fn a_trimmed_topic_is_searched_from_its_new_beginning() {
    let mut topic = Topic::new(1_000, 20_000);
    let mut cache = BlockCache::default();
    let floor = topic.blocks[600].1.first;
    assert!(cache.is_trim_due(floor, 100));
    let place = topic.search(&mut cache, floor).place;

    topic.blocks.retain(|(at, _)| *at >= place);
    topic.start = place;
    cache.trim(floor, place);
    cache.raise_floor(floor);

    assert!(!cache.is_trim_due(floor + 99, 100) && cache.is_trim_due(floor + 100, 100));
    assert_eq!(topic.search(&mut cache, 0).blocks.first(), topic.first_above(floor));
}
