//! Placement rules: they put the shard of a conversation or a user on chosen nodes, or give its
//! slot a shard of its own. They are part of the meta group's state.
//!
//! A **slot** is a hash of an id, and a shard has a range of slots. A rule names a slot and not a
//! shard, because splits and merges change the shards. A **cut** is a slot at which a shard must
//! begin. To isolate slot 7, the cuts are 7 and 8.
//!
//! Invariants: the rules are sorted by name, and no two have the same one; the nodes of a rule are
//! sorted; rules of the same slot name the same nodes, or none. [`PlacementRules::insert`] keeps
//! the order. The command that changes the settings checks the rest, and the limits below.

use std::collections::BTreeSet;
use std::fmt;

use carillon_codec::{Decode, Encode};
use carillon_types::ids::{ConversationId, NodeId, SLOTS, Slot, SlotRange, UserId};

/// The maximum number of placement rules.
pub const RULES_MAX: usize = 64;
/// The maximum length of a rule's name, in bytes.
pub const RULE_NAME_BYTES_MAX: usize = 63;
/// The maximum number of nodes of a rule.
pub const RULE_NODES_MAX: usize = 16;

/// The owner of the data that a rule places.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub enum RuleSubject {
    /// The timeline and the members of a conversation.
    #[codec(tag = 1)]
    Conversation(ConversationId),
    /// The inbox and the conversation list of a user.
    #[codec(tag = 2)]
    User(UserId),
}

impl fmt::Display for RuleSubject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RuleSubject::Conversation(conversation) => write!(f, "conversation {conversation}"),
            RuleSubject::User(user) => write!(f, "user {user}"),
        }
    }
}

/// A rule for the shard that has the slot of a conversation or a user.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct PlacementRule {
    /// The unique name.
    pub name: String,
    /// The conversation or the user.
    pub subject: RuleSubject,
    /// The nodes for the shard's replicas and its leader; empty for any nodes. If there are fewer
    /// nodes than replicas, the remaining replicas go to any other nodes.
    pub nodes: Vec<NodeId>,
    /// The slot gets a shard of its own.
    pub isolate: bool,
    /// The nodes hold no replicas of other shards, as far as other nodes can take these.
    pub exclusive: bool,
}

impl PlacementRule {
    /// The slot that the rule places.
    pub fn slot(&self) -> Slot {
        match &self.subject {
            RuleSubject::Conversation(conversation) => conversation.slot(),
            RuleSubject::User(user) => user.slot(),
        }
    }

    /// The slots at which a shard must begin, so that the rule's slot is isolated.
    fn cuts(&self) -> impl Iterator<Item = Slot> {
        let slot = self.slot().0;
        // The first and the last slot need only one cut, because the range ends on their other
        // side.
        let needed = |cut: &u16| self.isolate && (1..SLOTS).contains(cut);
        [slot, slot + 1].into_iter().filter(needed).map(Slot)
    }
}

/// All placement rules of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub struct PlacementRules(Vec<PlacementRule>);

impl PlacementRules {
    /// The rules, by name.
    pub fn iter(&self) -> impl Iterator<Item = &PlacementRule> {
        self.0.iter()
    }

    /// The rule with this name.
    pub fn get(&self, name: &str) -> Option<&PlacementRule> {
        self.iter().find(|rule| rule.name == name)
    }

    /// Adds a rule, or replaces the one with its name.
    pub fn insert(&mut self, mut rule: PlacementRule) {
        rule.nodes.sort_unstable();
        rule.nodes.dedup();
        self.remove(&rule.name);
        let at = self.0.partition_point(|other| other.name < rule.name);
        self.0.insert(at, rule);
    }

    /// Removes the rule with this name, if there is one.
    pub fn remove(&mut self, name: &str) {
        self.0.retain(|rule| rule.name != name);
    }

    /// The rules of these slots.
    pub fn of(&self, slots: SlotRange) -> impl Iterator<Item = &PlacementRule> {
        self.iter().filter(move |rule| slots.contains(rule.slot()))
    }

    /// The nodes that the rules name for a shard with these slots; empty if they name none.
    /// If they disagree, the first rule by name applies until the shard is split.
    pub fn nodes_of(&self, slots: SlotRange) -> &[NodeId] {
        let mut named = self.of(slots).map(|rule| rule.nodes.as_slice());
        named.find(|nodes| !nodes.is_empty()).unwrap_or_default()
    }

    /// The number of shards that isolated slots add.
    /// Each cut adds one, and neighbouring isolated slots share a cut.
    pub fn added_shards(&self) -> usize {
        let cuts: BTreeSet<Slot> = self.iter().flat_map(PlacementRule::cuts).collect();
        cuts.len()
    }

    /// Whether the rules would split the shard that a merge of these neighbours creates.
    pub fn separate(&self, left: SlotRange, right: SlotRange) -> bool {
        let joined = left.joined(right);
        joined.is_some_and(|slots| self.required_split(slots).is_some())
    }

    /// Where the rules require a split of a shard with these slots: next to an isolated slot, or
    /// between two slots that belong on different nodes.
    pub fn required_split(&self, slots: SlotRange) -> Option<Slot> {
        let mut cuts = self.of(slots).flat_map(PlacementRule::cuts);
        // A cut at the edge of the range exists already, and `split` returns none for it.
        if let Some(cut) = cuts.find(|cut| slots.split(*cut).is_some()) {
            return Some(cut);
        }
        // Cut halfway between the first two neighbouring rules that name different nodes.
        let pinned = self.of(slots).filter(|rule| !rule.nodes.is_empty());
        let mut pinned: Vec<_> = pinned.map(|rule| (rule.slot(), &rule.nodes)).collect();
        pinned.sort();
        pinned.windows(2).find_map(|pair| {
            let ((first, one), (last, other)) = (pair[0], pair[1]);
            SlotRange { first, last }.middle().filter(|_| one != other)
        })
    }
}
