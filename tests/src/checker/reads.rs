//! Checks reads during the run: pages equal the listed entries of the final timelines, and no read
//! is older than what any device knew before the read started.
//!
//! A `seq` is known once an acknowledgement, a page or a delivery has shown it to a device. All
//! devices use one clock. So this covers monotonic reads and read-your-writes of one device, and
//! linearizability between devices.

use std::collections::HashMap;

use super::{Report, Timelines, Violation, entry_at};
use crate::history::{At, ConversationId, DeviceHistory, Event, History, Seq};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Source {
    Ack,
    Read,
    Delivery,
}

struct KnownSeq {
    at: At,
    seq: Seq,
    device: usize,
    source: Source,
}

struct Read {
    started: At,
    at: At,
    last_seq: Seq,
    device: usize,
}

#[derive(Default)]
struct Observations {
    known: Vec<KnownSeq>,
    reads: Vec<Read>,
}

/// Checks all reads of a run.
pub(super) fn check(history: &History, timelines: &Timelines<'_>, report: &mut Report) {
    let mut observations: HashMap<&ConversationId, Observations> = HashMap::new();
    for (number, device) in history.devices.iter().enumerate() {
        collect(number, device, &mut observations);
        for record in &device.records {
            check_page(device, record.at, &record.event, timelines, report);
        }
    }
    for (conversation, mut observations) in observations {
        report.reads += observations.reads.len();
        observations.known.sort_by_key(|known| known.at);
        observations.reads.sort_by_key(|read| read.started);
        check_fresh(history, conversation, &observations, report);
    }
}

fn collect<'a>(
    number: usize,
    device: &'a DeviceHistory,
    observations: &mut HashMap<&'a ConversationId, Observations>,
) {
    for record in &device.records {
        let mut know = |conversation: &'a ConversationId, seq: Seq, source: Source| {
            observations
                .entry(conversation)
                .or_default()
                .known
                .push(KnownSeq {
                    at: record.at,
                    seq,
                    device: number,
                    source,
                });
        };
        match &record.event {
            Event::SendAcked {
                conversation, seq, ..
            } => know(conversation, *seq, Source::Ack),
            Event::Pushed { entry, .. } => know(&entry.conversation, entry.seq, Source::Delivery),
            Event::Synced { entries, .. } => {
                for (_, entry) in entries {
                    know(&entry.conversation, entry.seq, Source::Delivery);
                }
            }
            Event::Read {
                started,
                conversation,
                last_seq,
                ..
            } => {
                know(conversation, *last_seq, Source::Read);
                observations
                    .entry(conversation)
                    .or_default()
                    .reads
                    .push(Read {
                        started: *started,
                        at: record.at,
                        last_seq: *last_seq,
                        device: number,
                    });
            }
            _ => {}
        }
    }
}

fn check_page(
    device: &DeviceHistory,
    at: At,
    event: &Event,
    timelines: &Timelines<'_>,
    report: &mut Report,
) {
    let Event::Read {
        conversation,
        entries,
        covered,
        ..
    } = event
    else {
        return;
    };
    let timeline = timelines.get(conversation).copied().unwrap_or_default();
    let listed = (covered.start().0..=covered.end().0)
        .map(Seq)
        .filter(|seq| entry_at(timeline, *seq).is_none_or(|entry| !entry.unlisted));
    let found = entries.iter().map(|entry| Some(entry.seq)).chain([None]);
    let mut pairs = listed.map(Some).chain([None]).zip(found);
    if let Some((expected, found)) = pairs.find(|(expected, found)| expected != found) {
        report.add(Violation::PageWrong {
            conversation: conversation.clone(),
            user: device.user.clone(),
            at,
            expected,
            found,
        });
    }
    for entry in entries {
        if entry_at(timeline, entry.seq).is_none_or(|expected| !expected.is_same(entry)) {
            report.add(Violation::OrderDiffers {
                conversation: conversation.clone(),
                seq: entry.seq,
                who: format!("{}/{}", device.user, device.device),
            });
        }
    }
}

fn check_fresh(
    history: &History,
    conversation: &ConversationId,
    observations: &Observations,
    report: &mut Report,
) {
    let mut known = observations.known.iter().peekable();
    let mut newest: Option<&KnownSeq> = None;
    for read in &observations.reads {
        while let Some(sight) = known.next_if(|sight| sight.at < read.started) {
            if newest.is_none_or(|newest| sight.seq > newest.seq) {
                newest = Some(sight);
            }
        }
        let Some(newest) = newest.filter(|newest| newest.seq > read.last_seq) else {
            continue;
        };
        let conversation = conversation.clone();
        let user = history.devices[read.device].user.clone();
        let (at, known, last_seq) = (read.at, newest.seq, read.last_seq);
        let own = newest.device == read.device;
        report.add(match newest.source {
            Source::Read if own => Violation::ReadWentBack {
                conversation,
                user,
                at,
                known,
                last_seq,
            },
            Source::Ack if own => Violation::OwnWriteMissing {
                conversation,
                user,
                at,
                known,
                last_seq,
            },
            Source::Read | Source::Ack | Source::Delivery => Violation::StaleRead {
                conversation,
                user,
                at,
                known,
                last_seq,
            },
        });
    }
}
