//! The users who have asked to stop a partial message, such as a bot's answer that arrives in pieces.
//! The sender learns of these *stops* when it sends the next piece.
//!
//! The leader calls `on_piece` when it checks a piece, and `add` for a user's request.
//! A stop ends nothing here. Any user who may read the conversation can add one, and the sender
//! decides whose stop counts.
//!
//! Only a piece adds a message, and pieces need an API key. So users cannot fill the table.
//!
//! Owner of the state: the leader, in memory. Devices repeat their stops, so a new leader gets them.

use std::time::Duration;

use carillon_core::{ConversationId, UserId};
use hashbrown::HashMap;
use tokio::time::Instant;

/// Time for which a stop counts, and after which a message without pieces may be evicted.
const LIFETIME: Duration = Duration::from_secs(30);
/// Maximum number of recent partial messages of a shard. Further ones cannot be stopped.
const MESSAGES_MAX: usize = 10_000;
/// Maximum number of stops of a message. A further one replaces the oldest.
const STOPS_MAX: usize = 20;

struct PartialMessage {
    last_piece_at: Instant,
    /// Oldest first.
    stops: Vec<(UserId, Instant)>,
}

#[derive(Default)]
pub(crate) struct Stops {
    messages: HashMap<String, PartialMessage>,
    pruned_at: Option<Instant>,
}

/// `id` names the partial message within its conversation. No conversation id contains the
/// separator, so different pairs give different keys.
fn key(conversation: &ConversationId, id: &str) -> String {
    format!("{conversation}/{id}")
}

impl Stops {
    /// Records a piece, and returns the users who have stopped its message.
    pub fn on_piece(
        &mut self,
        conversation: &ConversationId,
        id: &str,
        now: Instant,
    ) -> Vec<UserId> {
        let is_recent = |at: Instant| now < at + LIFETIME;
        // Pruning reads the whole table, so it runs at most once in a lifetime.
        if !self.pruned_at.is_some_and(is_recent) {
            self.messages
                .retain(|_, message| is_recent(message.last_piece_at));
            self.pruned_at = Some(now);
        }

        let key = key(conversation, id);
        if self.messages.len() >= MESSAGES_MAX && !self.messages.contains_key(&key) {
            return Vec::new();
        }

        let message = self.messages.entry(key).or_insert(PartialMessage {
            last_piece_at: now,
            stops: Vec::new(),
        });
        message.last_piece_at = now;
        message.stops.retain(|(_, at)| is_recent(*at));
        message.stops.iter().map(|(user, _)| user.clone()).collect()
    }

    /// Records a stop, if its message has had a piece.
    pub fn add(&mut self, conversation: &ConversationId, id: &str, user: &UserId, now: Instant) {
        let Some(message) = self.messages.get_mut(&key(conversation, id)) else {
            return;
        };
        // A repeated stop replaces the user's earlier one, which renews its lifetime.
        message.stops.retain(|(other, _)| other != user);
        if message.stops.len() == STOPS_MAX {
            message.stops.remove(0);
        }
        message.stops.push((user.clone(), now));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn user(number: usize) -> UserId {
        UserId::copied(&format!("u{number}")).expect("an id")
    }

    #[test]
    fn stops_are_bounded_and_end() {
        let team = ConversationId::copied("team").expect("an id");
        let (mut stops, now) = (Stops::default(), Instant::now());
        stops.add(&team, "a", &user(0), now);
        assert!(stops.messages.is_empty());
        stops.on_piece(&team, "a", now);
        for number in (0..=STOPS_MAX).chain([STOPS_MAX]) {
            stops.add(&team, "a", &user(number), now);
        }
        for number in 0..MESSAGES_MAX {
            stops.on_piece(&team, &number.to_string(), now);
        }
        assert_eq!(stops.messages.len(), MESSAGES_MAX);
        let newest = Vec::from_iter((1..=STOPS_MAX).map(user));
        assert_eq!(stops.on_piece(&team, "a", now + LIFETIME / 2), newest);
        assert!(stops.on_piece(&team, "a", now + LIFETIME).is_empty());
        assert_eq!(stops.messages.len(), 1);
    }
}
