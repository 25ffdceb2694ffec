//! The binary forms of all values of this crate are those in `forms.txt`.
//!
//! The values contain literal numbers, because a changed constant may change a form, too. Within a
//! value, no two fields have the same bytes, so that another order of the fields is noticed.

mod audit;
mod changes;
mod commands;
mod consent;
mod erasures;
mod feeds;
mod files;
mod fixture;
mod idempotency;
mod ledger;
mod push;
mod records;
mod replies;
mod reports;
mod tenants;
mod threads;

use std::str::FromStr;

use carillon_core::batch_context::BatchContext;
use carillon_core::command::{Checksum, TypedCommand as _, encode_batch};
use carillon_core::ids::{ConversationName, ParseIdError, TimestampMs};
use carillon_core::tenants::Tenancy;
use carillon_core::text::Text;
use carillon_core::version::ClusterVersion;
use carillon_core::webhooks::WebhookPolicy;

use self::fixture::Forms;

fn id<T: FromStr<Err = ParseIdError>>(id: &str) -> T {
    id.parse().expect("a valid id")
}

fn name(name: &'static str) -> ConversationName {
    ConversationName::parse(name).expect("a valid name")
}

fn text<const BYTES_MAX: usize>(text: &'static str) -> Text<BYTES_MAX> {
    Text::parse(text).expect("a valid text")
}

#[test]
fn binary_forms_are_unchanged() {
    let mut forms = Forms::default();
    commands::add(&mut forms);
    changes::add(&mut forms);
    replies::add(&mut forms);
    records::add(&mut forms);
    files::add(&mut forms);
    audit::add(&mut forms);
    consent::add(&mut forms);
    feeds::add(&mut forms);
    reports::add(&mut forms);
    push::add(&mut forms);
    threads::add(&mut forms);
    ledger::add(&mut forms);
    erasures::add(&mut forms);
    idempotency::add(&mut forms);
    tenants::add(&mut forms);
    forms.compare();
}

#[test]
fn binary_form_of_batches_is_unchanged() {
    let context = BatchContext {
        cluster_version: ClusterVersion(3),
        webhooks: WebhookPolicy {
            entries: true,
            missed: false,
        },
        inbox_ttl_s: 300,
        push_delay_ms: Some(9),
        tenancy: Tenancy::with_separator('.').expect("a separator"),
    };
    let batch = encode_batch(context, TimestampMs(7), &[Checksum { nonce: 5 }.encoded()]);
    let expected: [&[u8]; 7] = [
        &[0xd6],
        &[0, 0, 0, 3],
        &[0, 0, 0, 0, 0, 0, 0, 7],
        &[0, 0, 0, 1],
        &[0, 0, 1, 44],
        &[0, 0, 0, 9],
        &[2, 32, 5],
    ];
    assert_eq!(batch[..], expected.concat());
}
