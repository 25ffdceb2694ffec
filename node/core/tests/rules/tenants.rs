//! The lists of a tenant's data, its retention, its usage, and the steps of its erasure.

use carillon_core::command::{ChangeTenant, LimitRetention, TenantChange, TenantReport};
use carillon_core::groups::settings::SettingsChange;
use carillon_core::records::{TenantList, TenantRecord, TenantWrites};
use carillon_core::tenants::{Tenancy, TenantId};
use carillon_core::*;

use crate::rules::chat::{Chat, conversation};

const DAY_MS: i64 = 24 * 60 * 60 * 1_000;
const DIRECT: &str = "direct:acme.al,acme.bo";
const THREAD: &str = "thread:1,direct:acme.al,acme.bo";

fn acme() -> TenantId {
    TenantId::from_prefix("acme.").expect("a prefix")
}

impl Chat {
    fn change_tenant(&mut self, change: TenantChange) -> TenantRecord {
        assert_eq!(self.apply(ChangeTenant { change }).reply, Reply::Done);
        read::tenant(&self.view, &acme())
    }

    /// Ends the list of the present walk.
    fn finish_walk(&mut self) -> TenantRecord {
        let from = read::tenant(&self.view, &acme()).walk.expect("a walk");
        let (tenant, to) = (acme(), None);
        self.change_tenant(TenantChange::Advance { tenant, from, to })
    }

    fn has_due_walk(&self, later_ms: i64) -> bool {
        read::due_tenants(&self.view, self.now.later(later_ms), 10) == [acme()]
    }
}

fn update(retention_days: Option<u32>, is_suspended: Option<bool>) -> TenantChange {
    TenantChange::Update {
        tenant: acme(),
        budgets: None,
        retention_days,
        is_suspended,
    }
}

#[test]
fn lists_have_each_id_of_a_tenant_once_with_any_page_size() {
    let mut chat = Chat::new();
    for tenant in ["acm", "acme", "acme-x", "acme2"] {
        let [al, bo, team] = ["al", "bo", "team"].map(|id| format!("{tenant}.{id}"));
        chat.create(&team, &al, &[&bo]);
        for id in [team, format!("direct:{al},{bo}"), format!("posts:{al}")] {
            chat.sent(&id, &al, "m1");
            chat.deliver_all(&id);
        }
    }
    for limit in [1, 2, 10] {
        let ids = |list| {
            let (mut ids, mut after) = (Vec::new(), None);
            loop {
                let page = read::tenant_items(
                    &chat.view,
                    SlotRange::ALL,
                    (&acme(), list),
                    after.as_ref(),
                    limit,
                );
                let Some(last) = page.last() else {
                    ids.sort();
                    return ids;
                };
                after = Some(last.position.clone());
                ids.extend(page.into_iter().map(|item| item.position.id));
            }
        };
        assert_eq!(ids(TenantList::Users), ["acme.al", "acme.bo"]);
        assert_eq!(
            ids(TenantList::Conversations),
            ["acme.team", DIRECT, "posts:acme.al"]
        );

        let (tenancy, mut all) = (Tenancy::with_separator('.').expect("valid"), Vec::new());
        while let page = read::tenants(&chat.view, SlotRange::ALL, (tenancy, all.last()), limit)
            && !page.is_empty()
        {
            all.extend(page);
        }
        let names = Vec::from_iter(all.iter().map(TenantId::name));
        assert_eq!(names, ["acm", "acme-x", "acme", "acme2"]);
    }
}

#[test]
fn retention_of_a_tenant_trims_direct_conversations_and_threads_unless_a_group_has_a_shorter_one() {
    let mut chat = Chat::new();
    chat.create("team", "al", &["bo"]);
    let retention_days = Some(2);
    chat.change_settings(
        "team",
        SettingsChange {
            retention_days,
            ..SettingsChange::default()
        },
    );
    chat.sent("team", "al", "m1");
    chat.sent(DIRECT, "acme.al", "m1");
    chat.sent(THREAD, "acme.al", "m2");
    for id in ["team", DIRECT] {
        let conversation = conversation(id);
        chat.apply(LimitRetention {
            conversation,
            days: 4,
        });
    }
    let mut trimmed_after = |days| {
        let all = ["team", DIRECT, THREAD];
        all.into_iter().for_each(|id| chat.deliver_all(id));
        chat.expire(days * DAY_MS);
        all.map(|id| read::trimmed_through(&chat.view, &conversation(id)) > Seq(0))
    };
    assert_eq!(trimmed_after(1), [false; 3]);
    assert_eq!(trimmed_after(2), [true, false, false]);
    assert_eq!(trimmed_after(2), [true; 3]);
}

#[test]
fn walk_repeats_each_day_while_the_tenant_has_a_retention() {
    let mut chat = Chat::new();
    chat.change_tenant(update(Some(30), None));
    assert!(chat.has_due_walk(0));
    chat.finish_walk();
    assert!(!chat.has_due_walk(DAY_MS - 1) && chat.has_due_walk(DAY_MS));
    chat.change_tenant(update(Some(0), None));
    assert!(chat.has_due_walk(0));
    assert_eq!(chat.finish_walk().walk, None);
    assert!(!chat.has_due_walk(9 * DAY_MS));
}

#[test]
fn erasure_keeps_the_tenant_suspended_and_ignores_an_older_step() {
    let mut chat = Chat::new();
    let from = chat
        .change_tenant(update(Some(30), None))
        .walk
        .expect("a walk");
    let erasing = chat.change_tenant(TenantChange::Erase(acme()));
    assert!(erasing.is_suspended && erasing.is_erasing() && !chat.has_due_walk(0));
    chat.now.0 += DAY_MS;
    for change in [
        TenantChange::Advance {
            tenant: acme(),
            from,
            to: None,
        },
        TenantChange::Erase(acme()),
        update(None, Some(false)),
    ] {
        assert_eq!(chat.change_tenant(change), erasing);
    }
    assert!(chat.finish_walk().is_erasing());
    let erased = chat.finish_walk();
    assert!(erased.is_suspended && !erased.is_erasing() && !chat.has_due_walk(9 * DAY_MS));

    let again = chat.change_tenant(update(None, Some(false)));
    assert_eq!(
        (erased.conversation_days(), again.conversation_days()),
        (1, 30)
    );
    assert!(chat.has_due_walk(0));
}

#[test]
fn usage_of_a_day_and_the_streams_of_a_silent_node_end() {
    let mut chat = Chat::new();
    let writes = TenantWrites {
        messages: 1,
        bytes: 10,
    };
    let mut count = |node, later_ms| {
        chat.now.0 += later_ms;
        let report = TenantReport {
            tenant: acme(),
            writes,
            streams: 3,
        };
        let record = chat.change_tenant(TenantChange::Count(NodeId(node), vec![report]));
        (
            record.today(chat.now).bytes,
            record.total.bytes,
            record.streams.len(),
        )
    };
    assert_eq!(count(1, 0), (10, 10, 1));
    assert_eq!(count(2, 0), (20, 20, 2));
    assert_eq!(count(2, DAY_MS), (10, 30, 1));
}
