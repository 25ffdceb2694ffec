//! What tells a cluster from a copy of its disks.

use carillon_control::map::{
    Contest, FoundCheckpoint, Marker, Ownership, OwnershipChange, ReservedCheckpoint,
};
use carillon_types::ids::TimestampMs;

use crate::stored_forms::fixture::Forms;

pub fn add(forms: &mut Forms) {
    let marker = Marker::Numbered {
        generation: 300,
        number: 301,
        token: 302,
    };
    forms.add_variants(&[marker, Marker::Contested { generation: 300 }]);
    forms.add(&Ownership {
        generation: 300,
        marker_number: 301,
        marker_tokens: [302].into(),
        contest: Some(Contest {
            store: "cold.store".to_owned(),
            since: TimestampMs(400),
            lost_to: Some(303),
        }),
        deletes_from: TimestampMs(401),
        fork: Some(304),
        reserved: ReservedCheckpoint {
            number: 305,
            previous_hash: "a1".to_owned(),
            hashes: ["b2".to_owned()].into(),
        },
        displaced: ReservedCheckpoint::default(),
        backup_stores: ["s3://backups".to_owned()].into(),
    });
    forms.add_variants(&[
        OwnershipChange::AddMarker,
        OwnershipChange::AddBackupStore {
            url: "s3://backups".to_owned(),
        },
        OwnershipChange::ReportMarker {
            store: "cold.store".to_owned(),
            marker,
            may_fork: true,
        },
        OwnershipChange::ReportCheckpoint {
            fork: Some(300),
            checkpoint: FoundCheckpoint {
                number: 301,
                hash: "a1".to_owned(),
                generation: 302,
            },
        },
        OwnershipChange::ReserveCheckpoint {
            fork: Some(300),
            replaces: 301,
            number: 302,
            previous_hash: "a1".to_owned(),
            hash: "b2".to_owned(),
        },
        OwnershipChange::TakeStores {
            deletes_from: TimestampMs(400),
        },
    ]);
}
