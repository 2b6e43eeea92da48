use super::*;
use bytes::Bytes;
use proptest::prelude::*;
use proptest::sample::{Index, select};
use tidemill_core::partition::Partition;

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn unhex(text: &str) -> Vec<u8> {
    let digits: Vec<_> = text.bytes().filter(u8::is_ascii_hexdigit).collect();
    let byte = |pair: &[u8]| u8::from_str_radix(std::str::from_utf8(pair).unwrap(), 16).unwrap();
    digits.chunks(2).map(byte).collect()
}

const CREATED_MS: u64 = 1_700_000_000_000;

fn compact() -> SegmentHeader {
    let bases = vec![Base { offset: 5, floor: 3, skipped: 2 }, Base::default()];
    SegmentHeader { number: 7, salt: 0x0403_0201, created_ms: CREATED_MS, bases }
}

fn frame(partition: u16, offset: u64, body: FrameBody) -> Frame {
    Frame { partition: Partition(partition), offset, batch: 2, body }
}

fn frames() -> Vec<(Frame, BatchPosition, PriorBatches)> {
    let bytes = Bytes::from_static(b"hi");
    let record = FrameBody::Record { append_time_ms: CREATED_MS + 300, bytes: bytes.clone() };
    let early = FrameBody::Record { append_time_ms: CREATED_MS - 1, bytes: bytes.clone() };
    let copy = FrameBody::Copy { append_time_ms: CREATED_MS - 70_000, bytes };
    vec![
        (frame(1, 300, record), BatchPosition::Within, PriorBatches::Synced),
        (frame(0, 5, early), BatchPosition::Within, PriorBatches::Unsynced),
        (frame(0, 4, copy), BatchPosition::Within, PriorBatches::Synced),
        (frame(0, 4, FrameBody::Floor), BatchPosition::LastOfBatch, PriorBatches::Synced),
    ]
}

fn encode_frames(header: &SegmentHeader) -> Vec<u8> {
    let mut bytes = Vec::new();
    for (frame, place, before) in frames() {
        encode_frame(&mut bytes, header, &frame, place, before);
    }
    bytes
}

fn decode_frames(mut bytes: &[u8], header: &SegmentHeader) -> Vec<(Frame, BatchPosition, PriorBatches)> {
    let mut frames = Vec::new();
    while !bytes.is_empty() {
        let placed = decode_frame(bytes, header).unwrap();
        bytes = &bytes[placed.length..];
        frames.push((placed.frame, placed.place, placed.before));
    }
    frames
}

#[test]
fn version_2_of_a_segment_keeps_its_bytes() {
    let expected = "544d5347 0200 0200 0700000000000000 01020304 0068e5cf8b010000 \
        0500000000000000 0300000000000000 0200000000000000 \
        0000000000000000 0000000000000000 0000000000000000 a185a739";
    let bytes = compact().encode();
    assert_eq!(hex(&bytes), expected.replace(' ', ""));
    assert_eq!(SegmentHeader::decode(&bytes), Ok(compact()));
    assert_eq!(bytes.len(), compact().length());

    let expected = "09000000 70561d00 01 01 02 ac02 d804 6869 07000000 220f7521 41 00 02 00 01 6869 \
        0c000000 b5f3287f 03 00 02 04 90ad91ffbc31 6869 04000000 110fc29b 82 00 02 04";
    let bytes = encode_frames(&compact());
    assert_eq!(hex(&bytes), expected.replace(' ', ""));
    assert_eq!(decode_frames(&bytes, &compact()), frames());
}

#[test]
fn version_2_of_an_index_keeps_its_bytes() {
    let run = |kind, first, positions: &[u32]| Run {
        partition: Partition(0),
        kind,
        first,
        bytes: 70,
        positions: positions.to_vec(),
    };
    let runs =
        [run(RunKind::Own, 5, &[10, 300, 301]), run(RunKind::Own, 0, &[]), run(RunKind::Copied, 1, &[400])];
    let bytes = encode_index(7, 500, 2, &runs.each_ref());

    let expected = "544d4958 0200 0200 0700000000000000 f401000000000000 02000000 \
        0000 01 0500000000000000 03000000 4600000000000000 00000000 04000000 176666f1 \
        0000 02 0100000000000000 01000000 4600000000000000 04000000 02000000 5e8f3726 eefff689 \
        0aa20201 9003";
    assert_eq!(hex(&bytes), expected.replace(' ', ""));
    let header = IndexHeader::decode(&bytes, &compact()).unwrap();
    assert_eq!((header.number, header.segment_bytes), (7, 500));
    let read: Vec<_> = header
        .runs
        .iter()
        .map(|found| {
            let begin = usize::try_from(found.begin).unwrap();
            let positions = found.positions(&bytes[begin..begin + found.length as usize]).unwrap();
            Run {
                partition: found.partition,
                kind: found.kind,
                first: found.first,
                bytes: found.bytes,
                positions,
            }
        })
        .collect();
    assert_eq!(read, [runs[0].clone(), runs[2].clone()]);
    let length = IndexHeader::length(&bytes[..IndexHeader::FRONT]).unwrap();
    assert_eq!(length + 6, bytes.len() as u64);
}

#[test]
fn an_index_of_another_segment_is_not_believed() {
    let run = Run { partition: Partition(0), kind: RunKind::Own, first: 5, bytes: 9, positions: vec![9] };
    let other = SegmentHeader { number: 8, ..compact() };
    let moved = SegmentHeader { bases: vec![Base { offset: 6, floor: 0, skipped: 0 }; 2], ..compact() };

    for segment in [&other, &moved] {
        let read = IndexHeader::decode(&encode_index(7, 500, 2, &[&run]), segment);
        assert!(matches!(read, Err(FormatFault::Value { .. })), "{read:?}");
    }
}

#[test]
fn each_format_of_the_partitioning_keeps_its_bytes() {
    let partitioning = Partitioning::new(32, 16).unwrap();
    let current = "544d50470400200010000b9e7b90";

    assert_eq!(hex(&encode_partitioning(partitioning)), current);
    for (format, stored) in
        [(1, "544d504701002000100065c2becd"), (2, "544d5047020020001000bf0902f9"), (4, current)]
    {
        assert_eq!(decode_partitioning_and_format(&unhex(stored)), Ok((partitioning, format)));
    }
}

#[test]
fn every_flipped_bit_is_noticed() {
    let header_bytes = compact().encode();
    let frame_bytes = encode_frames(&compact());
    let first = decode_frame(&frame_bytes, &compact()).unwrap().length;
    let run = Run { partition: Partition(0), kind: RunKind::Own, first: 5, bytes: 9, positions: vec![9] };
    let index_bytes = encode_index(7, 500, 2, &[&run]);
    let index_header = index_bytes.len() - 1;

    let flipped = |bytes: &[u8], bit: usize| {
        let mut damaged = bytes.to_vec();
        damaged[bit / 8] ^= 1 << (bit % 8);
        damaged
    };
    for bit in 0..header_bytes.len() * 8 {
        assert!(SegmentHeader::decode(&flipped(&header_bytes, bit)).is_err(), "bit {bit} of the header");
    }
    for bit in 0..first * 8 {
        assert!(decode_frame(&flipped(&frame_bytes, bit), &compact()).is_err(), "bit {bit} of the frame");
    }
    for bit in 0..index_header * 8 {
        let damaged = flipped(&index_bytes, bit);
        assert!(IndexHeader::decode(&damaged, &compact()).is_err(), "bit {bit} of the index");
    }
}

#[test]
fn a_frame_of_another_segment_is_not_believed() {
    let other = SegmentHeader { salt: 10, ..compact() };

    let read = decode_frame(&encode_frames(&compact()), &other);

    assert_eq!(read, Err(FormatFault::Checksum));
}

#[test]
fn a_newer_version_is_refused_by_its_number() {
    let mut bytes = compact().encode();
    bytes[4] = 3;

    assert_eq!(SegmentHeader::decode(&bytes), Err(FormatFault::Version { version: 3, newest: 2 }));
}

/// The body of a valid frame of each kind, with the header of its segment.
fn valid_bodies() -> Vec<(SegmentHeader, Vec<u8>)> {
    let mut bodies = Vec::new();
    for (frame, place, before) in frames() {
        let mut bytes = Vec::new();
        encode_frame(&mut bytes, &compact(), &frame, place, before);
        bodies.push((compact(), bytes.split_off(FRAME_PREFIX)));
    }
    bodies
}

/// A frame in which a part of the body is replaced. Its length and checksum are correct, so the body is decoded.
fn mutated_frame() -> impl Strategy<Value = (SegmentHeader, Vec<u8>)> {
    // Random bytes rarely form these numbers: 2^16, 2^32, 2^64 - 1 and 2^64.
    let limits = &["808004", "8080808010", "ffffffffffffffffff01", "80808080808080808002"][..];
    let large_number = select(limits).prop_map(unhex);
    let inserted = prop_oneof![proptest::collection::vec(any::<u8>(), 0..3), large_number];
    let removed = prop_oneof![3 => 0..3_usize, 1 => 0..30_usize];
    (select(valid_bodies()), any::<Index>(), removed, inserted).prop_map(
        |((header, mut body), start, removed, inserted)| {
            let start = start.index(body.len());
            body.splice(start..body.len().min(start + removed), inserted);
            body.resize(body.len().max(frame::BODY_MIN), 0);
            let length = u32::try_from(body.len()).unwrap();
            let checksum = frame::frame_checksum(header.salt, length, &body);
            (header, [&length.to_le_bytes()[..], &checksum.to_le_bytes(), &body].concat())
        },
    )
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(10_000))]

    #[test]
    fn a_mutated_body_is_rejected_or_decodes_to_a_valid_frame((header, bytes) in mutated_frame()) {
        match decode_frame(&bytes, &header) {
            Ok(placed) => {
                prop_assert_eq!(placed.length, bytes.len());
                prop_assert!(is_plausible(&bytes, &header, 0..u32::MAX) || placed.frame.batch == u32::MAX);
                let mut encoded = Vec::new();
                encode_frame(&mut encoded, &compact(), &placed.frame, placed.place, placed.before);
                prop_assert_eq!(decode_frames(&encoded, &compact()), [(placed.frame, placed.place, placed.before)]);
            }
            Err(fault) => {
                let is_in_prefix = matches!(fault, FormatFault::Checksum | FormatFault::Value { field: "length" });
                prop_assert!(!is_in_prefix, "the body was not decoded: {}", fault);
            }
        }
    }
}

proptest! {
    #[test]
    fn any_frame_is_read_as_it_was_written(
        offset in any::<u64>(),
        batch in any::<u32>(),
        append_time_ms in any::<u64>(),
        bytes in proptest::collection::vec(any::<u8>(), 0..40),
        kind in 0..3,
    ) {
        let bytes = Bytes::from(bytes);
        let body = match kind {
            0 => FrameBody::Record { append_time_ms, bytes },
            1 => FrameBody::Copy { append_time_ms, bytes },
            _ => FrameBody::Floor,
        };
        let frame = Frame { partition: Partition(1), offset, batch, body };
        let mut encoded = Vec::new();
        encode_frame(&mut encoded, &compact(), &frame, BatchPosition::Within, PriorBatches::Unsynced);

        let placed = decode_frame(&encoded, &compact()).unwrap();

        prop_assert!(is_plausible(&encoded, &compact(), 0..u32::MAX) || batch == u32::MAX);
        prop_assert_eq!(placed.length, encoded.len());
        prop_assert_eq!(placed.frame, frame);
    }

    #[test]
    fn arbitrary_bytes_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
        let _ = SegmentHeader::decode(&bytes);
        let _ = decode_frame(&bytes, &compact());
        let _ = IndexHeader::decode(&bytes, &compact());
        let mut index = unhex("544d4958 0200 0200 0700000000000000");
        index.extend(&bytes);
        let _ = IndexHeader::decode(&index, &compact());
    }
}
