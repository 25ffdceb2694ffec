//! What nodes send to each other.

use std::fs;
use std::sync::LazyLock;

use bytes::Bytes;
use carillon_core::SlotRange;
use carillon_core::ids::{NodeId, ReplicaId, SLOTS};
use carillon_core::records::Record as _;
use carillon_core::reply::Reply;
use carillon_peer::{SnapshotInbox, read_header};
use carillon_proto::internal::snapshot_chunk::Part;
use carillon_proto::internal::{SnapshotChunk, SnapshotFile, SnapshotHeader};
use carillon_raft::fuzzing::reencode;
use carillon_raft::{AppliedRecord, RaftReplica, next_frame};
use carillon_routing::frames::read_attempt_result;
use carillon_routing::pushes::{Push, ReceivedPush};
use carillon_routing::query::{Query, TypedQuery};
use carillon_shard::fanout::batch::read_batch;
use futures_util::stream;
use prost::Message as _;
use tokio::runtime::{Builder, Runtime};

use crate::input::{named, split_name};

const SENDER: NodeId = NodeId(2);
/// Size of a frame without its body.
const FRAME_HEADER_BYTES: usize = 17;

static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| {
    let runtime = Builder::new_current_thread().enable_time().build();
    runtime.expect("a runtime")
});

/// The frames of a packet have all its bytes, and Raft's messages survive a round trip.
pub fn raft(input: &[u8]) -> bool {
    let (name, body) = split_name(input);
    let body = Bytes::copy_from_slice(body);
    if name == "Packet" {
        return packet(body);
    }
    let Some(encoded) = reencode(name, body) else {
        return false;
    };
    assert_eq!(reencode(name, encoded.clone()), Some(encoded));
    true
}

fn packet(mut packet: Bytes) -> bool {
    let mut unread = packet.len();
    while let Ok(frame) = next_frame(&mut packet) {
        let Some(frame) = frame else {
            assert_eq!(unread, 0);
            return true;
        };
        unread -= FRAME_HEADER_BYTES + frame.body.len();
    }
    false
}

fn joined(parts: &[&[u8]]) -> Vec<u8> {
    parts.concat()
}

pub fn raft_seeds() -> Vec<Vec<u8>> {
    let (number, one) = (&7_u64.to_le_bytes()[..], &1_u32.to_le_bytes()[..]);
    let (vote, id) = (joined(&[number, number, &[1]]), number.repeat(3));
    let some_id = joined(&[&[1], &id]);
    let membership = joined(&[one, one, number, one, number, number]);
    let entries = joined(&[&id, &[0], &id, &[1], one, b"x", &id, &[2], &membership]);
    let append = joined(&[
        number,
        &vote,
        &some_id,
        &some_id,
        &3_u32.to_le_bytes(),
        &entries,
    ]);
    let frame = joined(&[&14_u32.to_le_bytes(), &[1], one, number, b"x"]);
    vec![
        named("Packet", frame.repeat(2)),
        named("AppendRequest", append),
        named("AppendResponse", joined(&[&[1], &some_id])),
        named("AppendResponse", joined(&[&[3], &vote])),
        named("VoteRequest", joined(&[&vote, &some_id, &[1]])),
        named("VoteResponse", joined(&[&vote, &some_id, &[1]])),
        named("TransferRequest", joined(&[&vote, number, &some_id])),
    ]
}

/// The bodies of a relay link's frames. The target `record` has the commands.
pub fn relay(input: &[u8]) -> bool {
    let (name, body) = split_name(input);
    let body = Bytes::copy_from_slice(body);
    match name {
        "Query" => {
            let Ok(query) = Query::decode(&body) else {
                return false;
            };
            assert!(query.is_within(SlotRange::ALL));
            let encoded =
                carillon_routing::with_query!(&query, query => TypedQuery::encoded(query));
            assert!(Query::decode(&encoded).is_ok());
            true
        }
        "Answer" => read_attempt_result(body).is_some(),
        "Deliveries" => read_batch(body).is_some(),
        "Push" => {
            let push = ReceivedPush::read(body);
            if let Some(Push::Inbox { targets, .. }) = push.as_ref().map(ReceivedPush::as_push) {
                targets.for_each(drop);
            }
            push.is_some()
        }
        _ => false,
    }
}

pub fn relay_seeds() -> Vec<Vec<u8>> {
    let (number, one) = (&7_u64.to_le_bytes()[..], &1_u32.to_le_bytes()[..]);
    let timeline = joined(&[
        b"\x05\x04team",
        number,
        b"\x01\0\x03ann",
        number,
        one,
        b"xy",
    ]);
    let mut seeds = vec![
        named("Answer", joined(&[&[0], &Reply::Done.encoded()])),
        named("Answer", joined(&[&[3], number, number, number, one])),
        named("Answer", joined(&[&[4, 0], number])),
        named("Push", joined(&[&[0], one, b"x\x03ann", number, one, one])),
        named("Push", timeline),
        named(
            "Deliveries",
            joined(&[one, &[1, 1], number, one, b"x", one, b"y", one, b"z"]),
        ),
        named("Push", joined(&[b"\x08\x04team", number, b"ann"])),
    ];
    seeds.extend(
        Query::TAGS
            .iter()
            .map(|tag| named("Query", shortest_query(*tag))),
    );
    seeds
}

/// Builds a query of a kind byte by byte. Each is the first one with which the query can end.
fn shortest_query(tag: u8) -> Vec<u8> {
    fn complete(query: Vec<u8>) -> Option<Vec<u8>> {
        let decode = |bytes: &[u8]| Query::decode(&Bytes::copy_from_slice(bytes));
        let truncated = decode(&[]).expect_err("a query has a tag").why;
        match decode(&query) {
            Ok(_) => Some(query),
            Err(error) if error.why == truncated => {
                (0..=u8::MAX).find_map(|byte| complete(joined(&[&query, &[byte]])))
            }
            Err(_) => None,
        }
    }
    complete(vec![tag]).expect("some bytes are a query")
}

/// A received snapshot has the announced files, and a rejected one leaves none. The input is a
/// sequence of chunks, each with its length.
pub fn snapshot(mut input: &[u8]) -> bool {
    let chunks = std::iter::from_fn(|| SnapshotChunk::decode_length_delimited(&mut input).ok());
    let chunks: Vec<_> = chunks.map(Ok).collect();
    let mut chunks = stream::iter(chunks);
    let Ok(header) = RUNTIME.block_on(read_header(&mut chunks, SENDER)) else {
        return false;
    };
    let directory = tempfile::tempdir().expect("a directory");
    let inbox = SnapshotInbox::new(directory.path().to_owned());
    let Ok(received) = RUNTIME.block_on(inbox.receive(&header, chunks)) else {
        assert_eq!(fs::read_dir(&directory).expect("a directory").count(), 0);
        return false;
    };
    let size = |path| fs::metadata(path).expect("a file").len();
    let sizes = received.files.iter().map(|file| size(&file.path));
    assert!(sizes.eq(header.files.iter().map(|file| file.size_bytes)));
    assert!(
        received
            .slots
            .is_none_or(|slots| slots.first <= slots.last && slots.last.0 < SLOTS)
    );
    let Ok(applied) = AppliedRecord::decode(header.meta) else {
        return false;
    };
    let again = AppliedRecord::decode(applied.encode()).expect("its own encoding");
    assert_eq!(
        (again.voters(), again.learners()),
        (applied.voters(), applied.learners())
    );
    assert_eq!(again, applied);
    true
}

pub fn snapshot_seeds() -> Vec<Vec<u8>> {
    let voter = RaftReplica {
        replica: ReplicaId(1),
        node: SENDER,
    };
    let file = |size_bytes| SnapshotFile {
        size_bytes,
        ..SnapshotFile::default()
    };
    let header = SnapshotHeader {
        shard_id: 1,
        sender_node_id: SENDER.0,
        meta: AppliedRecord::beginning(&[voter]).encode(),
        files: vec![file(3), file(4)],
        first_slot: Some(0),
        last_slot: Some(255),
        ..SnapshotHeader::default()
    };
    let parts = [
        Part::Header(header),
        Part::Data("ab".into()),
        Part::Data("cdefg".into()),
    ];
    let chunk = |part| SnapshotChunk { part: Some(part) }.encode_length_delimited_to_vec();
    vec![parts.map(chunk).concat()]
}
