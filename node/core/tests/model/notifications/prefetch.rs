//! A leader applies the notifications of a post from its cache. A lookup that `read::prefetch` lacks
//! would go to RocksDB for each member, and delay the sends of other users.

use std::collections::BTreeSet;

use bytes::Bytes;
use carillon_core::batch_context::BatchContext;
use carillon_core::command::{BeginNotifications, Command, CompleteNotifications};
use carillon_core::keys::{self, UserKeys};
use carillon_core::memory::MemoryView;
use carillon_core::notifications::Subject;
use carillon_core::read::{self, prefetch};
use carillon_core::records::{ConversationKind, ShardClock};
use carillon_core::timeline::delivery::Mentions;
use carillon_core::view::ScanCallback;
use carillon_core::{ApplyContext, ReadView, ShardId, UserId, View, apply};

use super::world::{ACCEPTED, DELAYS, World, id};

/// A state that panics if a read needs more than its cache.
struct CacheOnlyView {
    state: MemoryView,
    cached: BTreeSet<Vec<u8>>,
}

impl ReadView for CacheOnlyView {
    fn get(&self, key: &[u8]) -> Option<Bytes> {
        let kind = keys::kind_of(key);
        // A shard has one role, which all its commands keep in the cache.
        let is_cached = self.cached.contains(key) || kind == Some(keys::ROLE);
        assert!(is_cached, "a miss of the kind {kind:?}");
        self.state.get(key)
    }

    fn scan(&self, from: &[u8], _: &[u8], _: bool, _: ScanCallback<'_>) {
        panic!("a scan of the kind {:?}", keys::kind_of(from));
    }
}

impl View for CacheOnlyView {
    fn put(&mut self, key: &[u8], value: &[u8]) {
        self.state.put(key, value);
    }

    fn delete(&mut self, key: &[u8]) {
        self.state.delete(key);
    }

    fn append(&mut self, key: &[u8], bytes: &[u8]) {
        self.state.append(key, bytes);
    }
}

/// Applies a command to a copy of the state, whose cache has only the prefetched keys.
fn assert_no_miss(world: &World, prefetched: &[Vec<u8>], command: impl Into<Command>) {
    let cached = prefetched.iter().filter(|key| keys::is_cached(key));
    let mut view = CacheOnlyView {
        state: world.view.clone(),
        cached: cached.cloned().collect(),
    };
    let batch = BatchContext {
        push_delay_ms: Some(DELAYS.delay_ms),
        ..crate::newest_batch()
    };
    let mut clock = ShardClock::default();
    let cx = ApplyContext::new(ShardId(1), world.slots, world.now, &mut clock);
    apply(&mut view, &mut cx.with_batch_context(batch), command.into());
    assert!(view.state != world.view, "the command had no effect");
}

#[test]
fn commands_of_a_post_read_only_prefetched_records() {
    let mut world = World::new();
    let (user, subject) = (id::<UserId>("bo"), Subject::Conversation(id("news")));
    let keys = UserKeys::new(&user);
    world.create("news", ConversationKind::Channel, true, &["al", "bo"]);
    world.register("bo", "phone", "token");
    world.pass(3_600_000);
    world.store("news", "al", &Mentions::Nobody);
    world.fan_out(&id("news"));
    world.now.0 += i64::from(DELAYS.delay_ms);

    let job = world.due_jobs().pop().expect("the post has a job");
    let plan = read::job_plan(&world.view, &job).expect("the job has a plan");
    let mut notify = plan.notify.expect("the plan has members");
    notify.users.retain(|member| *member == user);
    let mut prefetched = vec![keys.push_devices().to_vec()];
    prefetched.extend(prefetch::member(&user, &notify.conversation));
    assert_no_miss(&world, &prefetched, notify.clone());
    world.apply(notify);
    world.now.0 += i64::from(DELAYS.delay_ms);

    let key = keys.notifications().key(&subject);
    let record = key.get(&world.view).expect("a pending notification");
    let mut prefetched = vec![key.to_vec()];
    prefetched.extend(prefetch::pending(&user, &subject, &record));
    let decision = world.decide(&user, &subject).expect("a decision");
    let steps = vec![decision.step.clone()];
    assert_no_miss(&world, &prefetched, BeginNotifications { steps });

    let sending = world.begin(&decision).pop().expect("an attempt");
    let reports = vec![world.transmit(sending, ACCEPTED)];
    assert_no_miss(&world, &prefetched, CompleteNotifications { reports });
}
