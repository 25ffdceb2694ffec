//! Collects the items of a file: maps their ids, makes them fit Carillon's limits, and sorts them.
//!
//! All formats pass through here, so no reader checks limits or ids.
//!
//! A file may not fit into memory. So the encoded messages go into a temporary file, the spool, and
//! only short records of numbers are sorted. A record names its conversation by a number, and an id by
//! its key: a hash in two words, `high` and `low`.
//!
//! A reader pushes items in any order, and [`ExportSorter::finish`] then builds the indexes.
//! Whatever is dropped counts as an [`Omission`], which the import's report names. A root is the
//! message that a thread replies to. `user_map` may map several accounts to one user, so two users
//! or two conversations of the file may become one, and are then merged.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::fs::File;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use carillon_core::ConversationId;
use carillon_core::apply::MEMBERS_MAX;
use carillon_core::groups::settings::{
    ANNOUNCEMENT_BYTES_MAX, ATTRIBUTE_NAME_BYTES_MAX, ATTRIBUTES_BYTES_MAX, AVATAR_URL_BYTES_MAX,
};
use carillon_core::ids::NAME_BYTES_MAX;
use carillon_core::records::EDITS_MAX;
use carillon_core::timeline::annotations::{PINS_MAX, Reaction};
use carillon_core::users::USER_NAME_BYTES_MAX;
use carillon_proto::v1;
use prost::Message as _;
use xxhash_rust::xxh3::xxh3_64;

use crate::content::{self, cut};
use crate::external_sort::{RecordWriter, Records, Sorter, Spool};
use crate::sorted_export::key;
use crate::threads::{ThreadSorter, Threads};
use crate::{
    Conversation, ExportedConversation, FilePiece, Item, ItemSink, Kind, Message, Omission,
    Omissions, Pin, SortedExport, User, UserMap, ids,
};

/// The latest time of a message, in milliseconds: the end of the year 9999.
const TIME_MS_MAX: i64 = 253_402_300_799_999;
/// Maximum size of the earlier contents of a message, in bytes, so that each call fits a request.
const EDITS_BYTES_MAX: usize = 256 << 10;

/// Builds a [`SortedExport`] from the items of a file.
pub struct ExportSorter<'a> {
    omissions: &'a Omissions,
    user_map: UserMap,
    users: BTreeMap<String, User>,
    conversations: BTreeMap<String, Collected>,
    spool: Spool,
    /// For each message: its conversation, the key of its id, its start and end in the spool, its
    /// time, and the key of its root's id or zeros.
    messages: Sorter<8>,
    /// The first six of these for each message with `reply_to`, with the key of that id.
    replies: Sorter<6>,
    file_spool: Spool,
    /// For each file: the key of its address, and its start and end in `file_spool`.
    files: Sorter<4>,
    /// The file whose last piece has not come yet, and its bytes in `file_spool`.
    open_file: Option<(String, Range<u64>)>,
}

/// What is known of a conversation so far.
#[derive(Default)]
struct Collected {
    /// Stands for the conversation in the sorted records.
    number: u64,
    description: Option<Conversation>,
    /// The members and admins that the description does not list.
    members: Vec<String>,
    admins: Vec<String>,
    /// The senders, with their positions in the order of their first message.
    senders: HashMap<String, usize>,
    /// The sender of withheld messages, which the other user of a direct conversation must not see.
    /// This sender alone reads the whole conversation.
    withheld_sender: Option<String>,
    has_annotations: bool,
    has_threads: bool,
    /// The last [`PINS_MAX`] pins apart from messages, the last one first.
    pins: VecDeque<Pin>,
    states: BTreeMap<String, v1::UpdateConversationStateRequest>,
    /// When members have last read it, in milliseconds since 1970.
    read_at_ms: BTreeMap<String, i64>,
    /// The time and the sender of the newest message.
    newest: Option<(i64, String)>,
}

impl<'a> ExportSorter<'a> {
    /// Creates a sorter without items.
    ///
    /// # Errors
    /// If the temporary files cannot be created.
    pub fn new(user_map: UserMap, omissions: &'a Omissions) -> io::Result<Self> {
        Ok(Self {
            omissions,
            user_map,
            users: BTreeMap::new(),
            conversations: BTreeMap::new(),
            spool: Spool::new()?,
            messages: Sorter::new()?,
            replies: Sorter::new()?,
            file_spool: Spool::new()?,
            files: Sorter::new()?,
            open_file: None,
        })
    }

    /// Sorts the messages, and drops those with the id of an earlier one. Counts the replies to
    /// messages that do not precede them.
    ///
    /// # Errors
    /// The errors of the disk.
    pub fn finish(self) -> io::Result<SortedExport> {
        let omissions = self.omissions;
        self.user_map.count_unused(omissions);
        let spool = self.spool.finish()?;
        let threaded = self.conversations.values().filter(|one| one.has_threads);
        let threaded: HashSet<u64> = threaded.map(|one| one.number).collect();
        let (by_id, by_time, threads) =
            index_messages(self.messages, &threaded, &spool, omissions)?;

        self.replies
            .merge(|[number, high, low, start, end, time]| {
                let target = by_id.find(&[number, high, low])?;
                // The import needs the target's position when it stores the reply, so the target
                // must come earlier. Messages are ordered by time, then by their start in the
                // spool.
                if target.is_none_or(|(_, [.., at, at_time, _])| (at_time, at) >= (time, start)) {
                    let location = Message::read_at(&spool, start..end)?.location();
                    omissions.add(Omission::ReplyTarget, &location);
                }
                Ok(())
            })?;

        let mut conversations = Vec::new();
        for (id, mut collected) in self.conversations {
            let (number, has_annotations) = (collected.number, collected.has_annotations);
            let positions = by_time.range(number)?;
            let messages = positions.end - positions.start;

            let mut pins = Vec::new();
            for pin in std::mem::take(&mut collected.pins) {
                let [high, low] = key(&pin.message);
                match by_id.find(&[number, high, low])? {
                    Some(_) => pins.push(pin),
                    None => omissions.add(Omission::Pin, &format!("{id}, message {}", pin.message)),
                }
            }

            let mut states = std::mem::take(&mut collected.states);
            let behind = collected.members_with_unread();
            let conversation = collected.describe(id, &self.users, omissions);
            // The cluster counts imported messages as read, and no call moves a read position back.
            // So a member who is behind gets the mark as unread instead.
            for user in behind.into_iter().filter(|_| !conversation.is_archived) {
                let location = format!("{}, user {user}", conversation.id);
                omissions.add(Omission::ReadPosition, &location);
                states.entry(user).or_default().marked_unread = Some(true);
            }
            for member in conversation
                .members
                .iter()
                .filter(|_| conversation.is_archived)
            {
                states.entry(member.clone()).or_default().archived = Some(true);
            }

            // A direct conversation exists only with a message.
            let is_direct = conversation.kind == Kind::Direct;
            if conversation.members.is_empty() || (is_direct && messages == 0) {
                omissions.add(Omission::EmptyConversation, &conversation.id);
                continue;
            }
            conversations.push(ExportedConversation {
                conversation,
                messages,
                has_annotations,
                pins,
                states,
                threads: threads.roots.range(number)?,
                number,
                first: positions.start,
                in_parents: threads.parents.range(number)?,
            });
        }

        Ok(SortedExport {
            users: self.users,
            conversations,
            spool,
            by_id,
            by_time,
            threads,
            file_spool: Arc::new(self.file_spool.finish()?),
            files: self.files.finish()?,
        })
    }

    /// Returns the id of a conversation in the cluster, or `None` if it cannot be imported.
    fn conversation_id(&mut self, id: &str) -> Option<String> {
        if let Some(pair) = ids::direct_pair(id) {
            let mut users = [pair.0, pair.1].map(str::to_owned);
            users.iter_mut().for_each(|user| self.user_map.apply(user));
            return Some(ids::direct(&users[0], &users[1]));
        }
        if let Some(mut author) = ids::author(id).map(str::to_owned) {
            self.user_map.apply(&mut author);
            return Some(ids::posts_id(&author));
        }
        // A valid id of another kind is a support conversation or a broadcast, for example. Any
        // other text becomes a valid id of a group.
        match ConversationId::copied(id) {
            Ok(id) if !id.is_group() => None,
            _ => Some(ids::group_id(id)),
        }
    }

    /// Returns what is known of a conversation. A new one gets the next number.
    fn collected(&mut self, id: String) -> &mut Collected {
        let number = self.conversations.len() as u64;
        self.conversations.entry(id).or_insert_with(|| Collected {
            number,
            ..Collected::default()
        })
    }

    /// Adds a user. Of several accounts of one user, the first with a name gives the profile.
    fn user(&mut self, mut user: User) {
        self.user_map.apply(&mut user.id);
        for block in &mut user.blocks {
            self.user_map.apply(&mut block.user_id);
        }
        user.profile
            .take_if(|profile| **profile == v1::ProfileUpdate::default());
        if let Some(known) = self.users.get_mut(&user.id) {
            known.blocks.append(&mut user.blocks);
            user.blocks.clone_from(&known.blocks);
            // One active account is enough.
            user.is_deactivated &= known.is_deactivated;
            known.is_deactivated = user.is_deactivated;
            if !known.name.is_empty() {
                return;
            }
        }
        if cut(&mut user.name, USER_NAME_BYTES_MAX) {
            self.omit(Omission::LongName, &format!("user {}", user.id));
        }
        self.users.insert(user.id.clone(), user);
    }

    fn conversation(&mut self, mut conversation: Conversation) {
        let id = self.conversation_id(&conversation.id);
        let is_supported = !matches!(conversation.kind, Kind::Support | Kind::Broadcast);
        let Some(id) = id.filter(|_| is_supported) else {
            return self.omit(Omission::UnsupportedConversation, &conversation.id);
        };
        let listed = conversation.members.iter_mut();
        for user in listed.chain(&mut conversation.admins) {
            self.user_map.apply(user);
        }
        for times in [
            &mut conversation.muted_until_ms,
            &mut conversation.joined_after_ms,
            &mut conversation.banned_until_ms,
        ] {
            for (mut user, at_ms) in std::mem::take(times) {
                self.user_map.apply(&mut user);
                times.insert(user, at_ms);
            }
        }
        let collected = self.collected(id);
        // The workspaces of an organization each list the channels that they share.
        if collected.description.is_some() {
            collected.members.append(&mut conversation.members);
            collected.admins.append(&mut conversation.admins);
        } else {
            collected.description = Some(conversation);
        }
    }

    /// Merges a user's state of a conversation. For each field, the last item that sets it wins.
    fn state(
        &mut self,
        conversation: &str,
        mut user: String,
        new: v1::UpdateConversationStateRequest,
    ) {
        // An unsupported conversation is counted once, with its description, and not for each
        // state.
        let Some(id) = self.conversation_id(conversation) else {
            return;
        };
        self.user_map.apply(&mut user);
        let state = self.collected(id).states.entry(user).or_default();
        state.pinned = new.pinned.or(state.pinned);
        state.archived = new.archived.or(state.archived);
        state.marked_unread = new.marked_unread.or(state.marked_unread);
        state.notifications = new.notifications.or(state.notifications.take());
        state.draft = new.draft.or(state.draft.take());
    }

    fn read(&mut self, conversation: &str, mut user: String, at_ms: i64) {
        let Some(id) = self.conversation_id(conversation) else {
            return;
        };
        self.user_map.apply(&mut user);
        let known_ms = self.collected(id).read_at_ms.entry(user).or_default();
        *known_ms = at_ms.max(*known_ms);
    }

    fn pin(&mut self, original: &str, mut pin: Pin) {
        let Some(id) = self.conversation_id(original) else {
            return;
        };
        pin.message = message_id(&pin.message, original, &id);
        if !pin.user.is_empty() {
            self.user_map.apply(&mut pin.user);
        }
        let pins = &mut self.collected(id).pins;
        pins.retain(|other| other.message != pin.message);
        pins.push_front(pin);
        if pins.len() > PINS_MAX
            && let Some(oldest) = pins.pop_back()
        {
            self.omit(
                Omission::Pin,
                &format!("{original}, message {}", oldest.message),
            );
        }
    }

    /// Checks a message, maps its ids, and appends it to the spool.
    fn message(&mut self, mut message: Message) -> io::Result<()> {
        fit_message(&mut message, self.omissions);
        let conversation = match self.conversation_id(&message.conversation) {
            None => Err(Omission::UnsupportedMessage),
            Some(_) if message.sender.is_empty() => Err(Omission::NoSender),
            Some(_) if !(0..=TIME_MS_MAX).contains(&message.sent_at_ms) => Err(Omission::NoTime),
            Some(_) if content::is_empty(&message.content) => Err(Omission::NoText),
            Some(_) if has_expired(&message) => Err(Omission::ExpiredMessage),
            Some(id) => Ok(id),
        };
        let conversation = match conversation {
            Ok(id) => id,
            Err(what) => {
                self.omit(what, &message.location());
                return Ok(());
            }
        };

        let original = std::mem::replace(&mut message.conversation, conversation.clone());
        let references = message.reply_to.iter_mut().chain(&mut message.root);
        for id in references.chain([&mut message.id]) {
            *id = message_id(id, &original, &conversation);
        }
        // A position in another cluster would refer to the wrong message.
        if std::mem::take(&mut message.content.reply_to_seq) != 0 && message.reply_to.is_none() {
            self.omit(Omission::ReplyTarget, &message.location());
        }

        let mut map = |user: &mut String| self.user_map.apply(user);
        map(&mut message.sender);
        if !message.pinned_by.is_empty() {
            map(&mut message.pinned_by);
        }
        for content in message.contents_mut() {
            content::visit_users(content, &mut map);
        }
        let reactions = message.reactions.iter_mut();
        reactions
            .flat_map(|reaction| &mut reaction.user_ids)
            .for_each(map);

        let collected = self.collected(conversation);
        collected.has_annotations |= message.is_pinned || !message.reactions.is_empty();
        collected.has_threads |= message.root.is_some();
        let (number, position) = (collected.number, collected.senders.len());
        let sender = collected.senders.entry(message.sender.clone());
        sender.or_insert(position);
        if message.is_withheld {
            collected.withheld_sender = Some(message.sender.clone());
        }
        let newest = collected.newest.as_ref();
        if newest.is_none_or(|(at_ms, _)| *at_ms <= message.sent_at_ms) {
            collected.newest = Some((message.sent_at_ms, message.sender.clone()));
        }

        let Range { start, end } = self.spool.append(&message.encode_to_vec())?;
        // The records order messages by microseconds. The check against `TIME_MS_MAX` above keeps
        // this from overflowing.
        let time = message.sent_at_ms as u64 * 1_000 + u64::from(message.fraction_us);
        if let Some([high, low]) = message.reply_to.as_deref().map(key) {
            self.replies.push([number, high, low, start, end, time])?;
        }
        let [high, low] = key(&message.id);
        let [root_high, root_low] = message.root.as_deref().map_or([0, 0], key);
        self.messages
            .push([number, high, low, start, end, time, root_high, root_low])
    }

    /// Stores a piece. The pieces of a file must come in order, without those of another file
    /// between them. A file with a missing piece is not stored; the import counts the messages
    /// that refer to it.
    fn file(&mut self, piece: FilePiece) -> io::Result<()> {
        let before = self.open_file.take();
        let before = before
            .filter(|(url, bytes)| *url == piece.url && bytes.end - bytes.start == piece.offset);
        if before.is_none() && piece.offset > 0 {
            self.omit(Omission::UnreadablePart, &format!("file {}", piece.url));
            return Ok(());
        }
        let Range { start, end } = self.file_spool.append(&piece.data)?;
        let start = before.map_or(start, |(_, bytes)| bytes.start);
        if !piece.is_last {
            self.open_file = Some((piece.url, start..end));
            return Ok(());
        }
        let [high, low] = key(&piece.url);
        self.files.push([high, low, start, end])
    }
}

impl ItemSink for ExportSorter<'_> {
    fn push(&mut self, item: Item) -> io::Result<()> {
        match item {
            Item::User(user) => self.user(user),
            Item::Conversation(conversation) => self.conversation(conversation),
            Item::Member {
                conversation,
                mut user,
                is_admin,
            } => {
                self.user_map.apply(&mut user);
                let collected = self.collected(ids::group_id(&conversation));
                collected.admins.extend(is_admin.then(|| user.clone()));
                collected.members.push(user);
            }
            Item::State {
                conversation,
                user,
                state,
            } => self.state(&conversation, user, *state),
            Item::Read {
                conversation,
                user,
                at_ms,
            } => self.read(&conversation, user, at_ms),
            Item::Pin { conversation, pin } => self.pin(&conversation, pin),
            Item::Message(message) => self.message(*message)?,
            Item::File(piece) => self.file(piece)?,
        }
        Ok(())
    }

    fn omit(&mut self, what: Omission, location: &str) {
        self.omissions.add(what, location);
    }
}

impl Collected {
    /// Returns the members who have neither read nor sent the newest message.
    fn members_with_unread(&self) -> Vec<String> {
        let Some((newest_ms, sender)) = &self.newest else {
            return Vec::new();
        };
        let all = self.read_at_ms.iter();
        let behind = all.filter(|&(user, at_ms)| at_ms < newest_ms && user != sender);
        behind.map(|(user, _)| user.clone()).collect()
    }

    /// Returns the whole description of the conversation.
    fn describe(
        mut self,
        id: String,
        users: &BTreeMap<String, User>,
        omissions: &Omissions,
    ) -> Conversation {
        // The import acts as the first member, and a group needs an owner who can sign in.
        let put_active_first = |members: &mut [String]| {
            let is_active = |id: &String| users.get(id).is_none_or(|user| !user.is_deactivated);
            if let Some(position) = members.iter().position(is_active) {
                members[..=position].rotate_right(1);
            }
        };

        if let Some((first, second)) = ids::direct_pair(&id) {
            let mut members = vec![first.to_owned(), second.to_owned()];
            members.dedup();
            // `false` sorts first, so the user who reads all messages comes first.
            members.sort_by_key(|user| Some(user) != self.withheld_sender.as_ref());
            put_active_first(&mut members);
            return Conversation {
                id,
                kind: Kind::Direct,
                members,
                ..Conversation::default()
            };
        }
        if let Some(author) = ids::author(&id) {
            return described_posts(author, self.description.unwrap_or_default(), self.members);
        }

        let mut group = self.description.unwrap_or_else(|| Conversation {
            name: id.clone(),
            ..Conversation::default()
        });
        // The id decides the kind, and this one is a group's.
        if matches!(group.kind, Kind::Direct | Kind::Posts) {
            group.kind = Kind::Group;
        }
        group.admins.append(&mut self.admins);
        let mut senders: Vec<(String, usize)> = self.senders.into_iter().collect();
        senders.sort_by_key(|(_, position)| *position);

        // If the file names no owner, the first admin or the first sender becomes the owner.
        let mut members = std::mem::take(&mut group.members);
        members.extend(group.admins.iter().cloned());
        if group.senders_are_members || (members.is_empty() && self.members.is_empty()) {
            members.extend(senders.into_iter().map(|(sender, _)| sender));
        }
        members.append(&mut self.members);
        let mut seen = HashSet::new();
        members.retain(|member| seen.insert(member.clone()));
        put_active_first(&mut members);
        // `joined_after_ms` has the members who must not read the older messages.
        if !group.joined_after_ms.is_empty() {
            // If the owner joined late, the import acts as the first member who did not. That
            // member must be able to sign in, too, so all deactivated ones go last. The sort is
            // stable.
            members.sort_by_key(|id| users.get(id).is_some_and(|user| user.is_deactivated));
        }

        for member in members.drain(members.len().min(MEMBERS_MAX as usize)..) {
            omissions.add(Omission::ExcessMember, &format!("{id}, user {member}"));
        }
        // The first member is the owner, which is a role of its own.
        group.admins.retain(|admin| Some(admin) != members.first());
        group.admins.sort_unstable();
        group.admins.dedup();
        if cut(&mut group.name, NAME_BYTES_MAX) {
            omissions.add(Omission::LongName, &id);
        }
        if let Some(settings) = &mut group.settings {
            fit_settings(settings, &id, omissions);
        }
        Conversation {
            id,
            members,
            ..group
        }
    }
}

/// Builds the indexes `by_id`, `by_time` and `threads` of a [`SortedExport`], without duplicates.
/// `threaded` has the numbers of the conversations with threads.
fn index_messages(
    messages: Sorter<8>,
    threaded: &HashSet<u64>,
    spool: &File,
    omissions: &Omissions,
) -> io::Result<(Records<6>, Records<4>, Threads)> {
    let (mut by_id, mut by_time) = (RecordWriter::new()?, Sorter::new()?);
    let mut threads = ThreadSorter::new()?;

    // The messages come in the order of their ids, so a duplicate directly follows its original.
    let mut previous = None;
    messages.merge(
        |[number, high, low, start, end, time, root_high, root_low]| {
            // Equal ids are ordered by `start`, so the first one in the file stays.
            if previous.replace([number, high, low]) == Some([number, high, low]) {
                let location = Message::read_at(spool, start..end)?.location();
                omissions.add(Omission::Duplicate, &location);
                return Ok(());
            }
            let is_reply = [root_high, root_low] != [0, 0];
            if is_reply {
                let reply = [number, root_high, root_low, time, start, end];
                threads.replies.push(reply)?;
            } else if threaded.contains(&number) {
                threads.parents.push([number, time, start, end])?;
            }
            // `finish` finds the target of a reply in this index, and reads its start and time by
            // their positions.
            by_id.push([number, high, low, start, time, u64::from(is_reply)])?;
            by_time.push([number, time, start, end])
        },
    )?;

    let (by_id, by_time) = (by_id.finish()?, by_time.finish()?);
    let threads = threads.finish(spool, &by_id, omissions)?;
    Ok((by_id, by_time, threads))
}

/// Returns the description of a user's posts: the author, the followers and the rules that posts have.
fn described_posts(author: &str, listed: Conversation, further: Vec<String>) -> Conversation {
    let mut members = vec![author.to_owned()];
    members.extend(listed.members.into_iter().chain(further));
    let mut seen = HashSet::new();
    members.retain(|member| seen.insert(member.clone()));
    Conversation {
        id: ids::posts_id(author),
        kind: Kind::Posts,
        members,
        settings: listed.settings.map(|settings| {
            Box::new(v1::ConversationUpdate {
                join_rule: settings.join_rule,
                reply_permission: settings.reply_permission,
                large_group_threshold: settings.large_group_threshold,
                ..Default::default()
            })
        }),
        ..Conversation::default()
    }
}

/// Returns the id of a message in the cluster. If two accounts are now one user, their
/// conversations are merged, and may use the same ids for different messages. So if the
/// conversation's id has changed, the message's id gets a hash of the original one.
fn message_id(id: &str, original_conversation: &str, conversation: &str) -> String {
    if original_conversation == conversation {
        return ids::message_id(id);
    }
    let hash = xxh3_64(original_conversation.as_bytes()) as u32;
    ids::message_id(&format!("{id}-{hash:08x}"))
}

fn has_expired(message: &Message) -> bool {
    message.expires_at_ms != 0 && message.expires_at_ms <= jiff::Timestamp::now().as_millisecond()
}

/// Drops the parts of a message for which the cluster would reject it, or a whole call.
fn fit_message(message: &mut Message, omissions: &Omissions) {
    let location = message.location();
    for content in message.contents_mut() {
        // A repost names its original by a position in another cluster, which is wrong here.
        if content::remove_repost(content) {
            omissions.add(Omission::Repost, &location);
        }
        if content::fit(content) {
            omissions.add(Omission::LongContent, &location);
        }
    }
    let (mut bytes, mut count) = (0, 0);
    // The newest contents stay.
    for mut edit in std::mem::take(&mut message.edits).into_iter().rev() {
        message.edited_at_ms = message.edited_at_ms.max(edit.replaced_at_ms);
        (bytes, count) = (bytes + edit.encoded_len(), count + 1);
        match &mut edit.content {
            Some(content)
                if bytes <= EDITS_BYTES_MAX
                    && count <= EDITS_MAX
                    && !content::is_empty(content) =>
            {
                // This is a position in another cluster, too.
                content.reply_to_seq = 0;
                message.edits.insert(0, edit);
            }
            _ => omissions.add(Omission::Edit, &location),
        }
    }
    message.reactions.retain(|reaction| {
        let error = Reaction::parse(reaction.reaction.clone()).err();
        if let Some(error) = &error {
            for user in &reaction.user_ids {
                omissions.add(
                    Omission::Reaction,
                    &format!("{location}, user {user}: {error}"),
                );
            }
        }
        error.is_none()
    });
}

/// Drops the settings for which the cluster would reject the whole group.
fn fit_settings(settings: &mut v1::ConversationUpdate, id: &str, omissions: &Omissions) {
    if let Some(announcement) = &mut settings.announcement
        && cut(announcement, ANNOUNCEMENT_BYTES_MAX)
    {
        omissions.add(Omission::LongName, &format!("{id}: announcement"));
    }
    let is_long = |url: &mut String| url.len() > AVATAR_URL_BYTES_MAX;
    if settings.avatar_url.take_if(is_long).is_some() {
        omissions.add(Omission::Setting, &format!("{id}: avatar_url"));
    }
    let attributes = &mut settings.attributes;
    let sizes = attributes
        .iter()
        .map(|(name, value)| name.len() + value.len());
    let is_name = |name: &String| (1..=ATTRIBUTE_NAME_BYTES_MAX).contains(&name.len());
    if sizes.sum::<usize>() > ATTRIBUTES_BYTES_MAX || !attributes.keys().all(is_name) {
        attributes.clear();
        omissions.add(Omission::Setting, &format!("{id}: attributes"));
    }
}
