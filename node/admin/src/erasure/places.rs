//! Finds what some users have left outside of their own records, and erases each find.
//!
//! The *footprint index* lists the places of each user. It is incomplete for a while after an upgrade, a promotion
//! or a recovery with data loss. Each *slot*, one of the 4,096 hash values of ids, is then a place, and the
//! users share its scan.
//!
//! Consent records are contacts, blocks, invitations and join requests. Their owner is the other user or the
//! group that stores them.

use carillon_api::error::Failure;
use carillon_core::command::{
    EraseConsentRecords, EraseFromReport, EraseMessage, EraseTexts, ModerateMessage, RoutedCommand,
};
use carillon_core::erasure::footprints::Footprint;
use carillon_core::{SLOTS, Slot, SlotRange, UserId};
use carillon_proto::admin::EraseUserResponse;
use carillon_routing::query::{self, MessageRef, MessagesBySenderAnswer};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use tokio::time::Instant;

use super::{Erasure, PAGE_TIMEOUT, Progress};

/// Maximum number of places that are read at the same time.
const PLACES_CONCURRENT_MAX: usize = 4;
/// Maximum number of messages of a place that are erased at the same time.
const ERASED_CONCURRENT_MAX: usize = 16;

/// Where users may have left something.
enum Place {
    /// Anywhere in a slot, and any of the users.
    Slot(Slot),
    Footprint(UserId, Footprint),
}

/// What a round found in a place.
#[derive(Default)]
struct Finds {
    /// The scanned entries of all senders.
    entries: u64,
    messages: u64,
    /// The ranges of the cold tier that could not be scanned, because they are lost.
    ranges_lost: u64,
}

impl Erasure {
    /// Visits all places once. `all.messages` adds up over the rounds; the other counts start again.
    pub(super) async fn run_round(
        &self,
        all: &mut EraseUserResponse,
        progress: &Progress,
    ) -> Result<(), Failure> {
        *all = EraseUserResponse {
            pass_number: all.pass_number + 1,
            slots: 0,
            entries: 0,
            ranges_lost: 0,
            ..*all
        };
        let all_slots = u32::from(SLOTS);
        if !self.cluster.meta().has_footprint_index() {
            let used = self.ask_all(|slots| query::UsedSlots { slots }).await?;
            let places = Vec::from_iter(used.concat().into_iter().map(Place::Slot));
            // Unused slots count as done.
            all.slots = all_slots - places.len() as u32;
            return self.erase_in_all(places, all, progress).await;
        }

        for (done, user) in (1..).zip(&self.users) {
            self.erase_at_footprints(user, all, progress).await?;
            all.slots = all_slots * done / self.users.len() as u32;
        }
        Ok(())
    }

    /// Visits the footprints of a user, one page of each shard at a time.
    async fn erase_at_footprints(
        &self,
        user: &UserId,
        all: &mut EraseUserResponse,
        progress: &Progress,
    ) -> Result<(), Failure> {
        let (mut footprints, mut unread) = (
            vec![Footprint::of_followers(user)],
            vec![(SlotRange::ALL, None)],
        );
        while let Some((range, after)) = unread.pop() {
            let deadline = Instant::now() + PAGE_TIMEOUT;
            let ask = |slots| {
                let (user, after) = (user.clone(), after.clone());
                let query = query::Footprints { slots, user, after };
                async move { Ok((slots, self.gateway.query(query, deadline).await?)) }
            };
            for (slots, page) in self.router.ask_range(range, deadline, ask).await? {
                footprints.extend(page.items);
                if let Some(last) = page.next {
                    let first = last.slot();
                    unread.push((SlotRange { first, ..slots }, Some(last)));
                }
            }
            let places = footprints
                .drain(..)
                .map(|footprint| Place::Footprint(user.clone(), footprint));
            self.erase_in_all(places.collect(), all, progress).await?;
        }
        Ok(())
    }

    async fn erase_in_all(
        &self,
        places: Vec<Place>,
        all: &mut EraseUserResponse,
        progress: &Progress,
    ) -> Result<(), Failure> {
        let slots_of_each = u32::from(matches!(places.first(), Some(Place::Slot(_))));
        let finds = stream::iter(places).map(|place| self.erase_in(place));
        let mut finds = std::pin::pin!(finds.buffer_unordered(PLACES_CONCURRENT_MAX));
        while let Some(found) = finds.try_next().await? {
            all.slots += slots_of_each;
            all.entries += found.entries;
            all.messages += found.messages;
            all.ranges_lost += found.ranges_lost;
            progress.report(all);
        }
        Ok(())
    }

    async fn read(
        &self,
        place: &Place,
        from: Option<MessageRef>,
        deadline: Instant,
    ) -> Result<MessagesBySenderAnswer, Failure> {
        match place {
            Place::Slot(slot) => {
                let (slot, users) = (*slot, self.users.clone());
                let query = query::MessagesBySender { slot, users, from };
                self.gateway.query(query, deadline).await
            }
            Place::Footprint(user, footprint) => {
                let query = query::LeftAtFootprint {
                    slot: footprint.slot(),
                    user: user.clone(),
                    footprint: footprint.clone(),
                    from: from.map(|(_, seq)| seq),
                };
                self.gateway.query(query, deadline).await
            }
        }
    }

    /// Erases what the users have left in a place.
    async fn erase_in(&self, place: Place) -> Result<Finds, Failure> {
        let (mut finds, mut from) = (Finds::default(), None);
        loop {
            let deadline = Instant::now() + PAGE_TIMEOUT;
            let page = self.read(&place, from.clone(), deadline).await?;
            finds.entries += page.entries;
            finds.ranges_lost += page.ranges_lost;
            finds.messages += page.messages.len() as u64;

            if !self.is_dry {
                // These two lists may be incomplete, and have no cursor. Erased items leave them.
                let is_repeated = !page.reports.is_empty() || !page.record_owners.is_empty();

                // This removes a reaction. It needs no range of the cold tier, which may be lost.
                self.erase_each(page.reacted, deadline, |(sender, (conversation, seq))| {
                    ModerateMessage {
                        conversation,
                        seq,
                        reactor: Some(sender),
                    }
                })
                .await?;
                self.erase_each(page.messages, deadline, |(sender, (conversation, seq))| {
                    EraseMessage {
                        conversation,
                        sender,
                        seq,
                    }
                })
                .await?;
                // Texts in system messages, and without a `seq` in a group's info or a rating.
                self.erase_each(page.texts, deadline, |(user, (conversation, seq))| {
                    EraseTexts {
                        conversation,
                        user,
                        seq,
                    }
                })
                .await?;
                self.erase_each(page.reports, deadline, |(user, report)| EraseFromReport {
                    report,
                    user,
                })
                .await?;
                self.erase_each(page.record_owners, deadline, |(user, owner)| {
                    EraseConsentRecords { owner, user }
                })
                .await?;

                if is_repeated {
                    // Read the same page again: it then names the owners and reports that did not fit.
                    continue;
                }
            }

            if page.next.is_none() {
                return Ok(finds);
            }
            from = page.next;
        }
    }

    /// Executes a command for each item, several at a time.
    pub(super) async fn erase_each<T, C: RoutedCommand<Reply = ()>>(
        &self,
        items: Vec<T>,
        deadline: Instant,
        command: impl Fn(T) -> C,
    ) -> Result<(), Failure> {
        stream::iter(items)
            .map(command)
            .map(|command| async move { self.gateway.execute(&command, deadline).await })
            .buffer_unordered(ERASED_CONCURRENT_MAX)
            .try_collect()
            .await
    }
}
