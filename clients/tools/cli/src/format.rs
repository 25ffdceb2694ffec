//! Formats values of the protocol as text.
//!
//! Text from users must go through `printable` before it reaches a terminal, because it may contain
//! control sequences.

mod message;

use carillon_client::ConversationId;
use carillon_client::proto as v1;

pub use message::{content, is_pinned, preview_text, reply_count, words};

/// The title of a thread has the first words of its root, within these limits.
const ROOT_WORDS_MAX: usize = 4;
const ROOT_CHARACTERS_MAX: usize = 30;

/// Whether a terminal would interpret a character. Direction marks can hide or reorder text.
pub fn is_control(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Replaces all control characters that a terminal would interpret. Newlines stay, so a caller that
/// needs one line must remove them.
pub fn printable(text: &str) -> String {
    text.chars()
        .map(|c| match c {
            '\n' => c,
            '\t' => ' ',
            c if is_control(c) => '\u{fffd}',
            c => c,
        })
        .collect()
}

pub fn group_permission(group_permission: v1::GroupPermission) -> &'static str {
    match group_permission {
        v1::GroupPermission::Admins => "owner and admins",
        v1::GroupPermission::Nobody => "no one",
        v1::GroupPermission::Everyone | v1::GroupPermission::Unspecified => "everyone",
    }
}

/// Describes how users join a group.
pub fn join_rule(join_rule: v1::JoinRule) -> &'static str {
    match join_rule {
        v1::JoinRule::Public => "public: everyone may join",
        v1::JoinRule::OnRequest => "on request",
        v1::JoinRule::Invite | v1::JoinRule::Unspecified => "invite only",
    }
}

/// Describes which messages new members see.
pub fn history_visibility(visibility: v1::HistoryVisibility) -> &'static str {
    match visibility {
        v1::HistoryVisibility::FromStart => "all messages",
        v1::HistoryVisibility::FromJoin | v1::HistoryVisibility::Unspecified => {
            "messages since they joined"
        }
    }
}

/// Returns the name of a conversation as `user` sees it: `name`, or else the other user of a direct
/// conversation, or else the ID. A thread gets the name of its parent.
pub fn title(conversation: &str, name: &str, user: &str) -> String {
    if !name.is_empty() {
        return printable(name);
    }
    let id = ConversationId::from(conversation);
    let parent = id.thread_root().map_or(conversation, |(parent, _)| parent);
    let parent_id = ConversationId::from(parent);
    printable(parent_id.direct_peer(user).unwrap_or(parent))
}

/// Adds the beginning of a thread's root, the message that it replies to, to the title of its
/// parent: `Team › Who can drive?`. Without a root, the title stays.
pub fn thread_title(parent: String, root: Option<&v1::Message>) -> String {
    let Some(root) = root else {
        return parent;
    };
    let text = root.content().map_or_else(|| "[deleted]".to_owned(), words);
    let first: Vec<&str> = text.split_whitespace().take(ROOT_WORDS_MAX).collect();
    let first: String = first.join(" ").chars().take(ROOT_CHARACTERS_MAX).collect();
    format!("{parent} › {}", first.trim_end())
}

/// Returns the name of a row of the list: the group's name, or that of the other user.
pub fn summary_title(summary: &v1::ConversationSummary, user: &str) -> String {
    let is_direct = summary.kind() == v1::ConversationKind::Direct;
    // In a customer's own support conversation, `other_user` is that customer, whose name would be
    // no useful title. In a direct conversation with oneself, the own name is right.
    let other = summary.other_user.as_ref();
    let name = match other.filter(|other| is_direct || other.user_id != user) {
        Some(other) if summary.name.is_empty() => &other.name,
        _ => &summary.name,
    };
    let parent = title(&summary.conversation_id, name, user);
    thread_title(parent, summary.root.as_deref())
}

/// Local time of day: `14:03`.
pub fn clock(at_ms: i64) -> String {
    local(at_ms, "%H:%M").unwrap_or_else(|| "--:--".to_owned())
}

/// Local date: `2026-11-22`.
pub fn day(at_ms: i64) -> String {
    local(at_ms, "%Y-%m-%d").unwrap_or_else(|| "?".to_owned())
}

/// Current time of this machine in milliseconds since 1970.
pub fn now_ms() -> i64 {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    now.map_or(0, |since| i64::try_from(since.as_millis()).unwrap_or(0))
}

/// Local date and time: `2026-11-22 14:03:05`.
pub fn format_time(at_ms: i64) -> String {
    local(at_ms, "%Y-%m-%d %H:%M:%S").unwrap_or_else(|| "?".to_owned())
}

/// Name of the local time zone in the IANA database. Empty, which means UTC, if it has none.
pub fn time_zone() -> String {
    let time_zone = jiff::tz::TimeZone::system();
    time_zone.iana_name().unwrap_or_default().to_owned()
}

fn local(at_ms: i64, pattern: &str) -> Option<String> {
    let time = jiff::Timestamp::from_millisecond(at_ms).ok()?;
    let time = time.to_zoned(jiff::tz::TimeZone::system());
    Some(time.strftime(pattern).to_string())
}

/// Formats a number of bytes with a suitable unit.
pub fn bytes(count: u64) -> String {
    const UNITS: [&str; 4] = ["KiB", "MiB", "GiB", "TiB"];
    if count < 1024 {
        return format!("{count} B");
    }
    let mut value = count as f64 / 1024.0;
    let mut unit = 0;
    while value >= 1024.0 && unit + 1 < UNITS.len() {
        value /= 1024.0;
        unit += 1;
    }
    format!("{value:.1} {}", UNITS[unit])
}

/// Formats a duration in its two largest units.
pub fn duration(seconds: u64) -> String {
    match seconds {
        0..60 => format!("{seconds}s"),
        60..3600 => format!("{}m {}s", seconds / 60, seconds % 60),
        3600..86400 => format!("{}h {}m", seconds / 3600, seconds % 3600 / 60),
        _ => format!("{}d {}h", seconds / 86400, seconds % 86400 / 3600),
    }
}

/// Returns the level that a user has chosen; unspecified without a choice, or after its end.
pub fn notification_level(
    setting: Option<&v1::NotificationSetting>,
    now_ms: i64,
) -> v1::NotificationLevel {
    // A choice with `until_ms` 0 has no end.
    let setting = setting.filter(|setting| setting.until_ms == 0 || setting.until_ms > now_ms);
    setting
        .map(v1::NotificationSetting::level)
        .unwrap_or_default()
}

/// Describes a user's choice of notifications; `None` if the default applies.
fn notifications(setting: Option<&v1::NotificationSetting>, now_ms: i64) -> Option<String> {
    let level = match notification_level(setting, now_ms) {
        v1::NotificationLevel::Unspecified => return None,
        v1::NotificationLevel::All => "all",
        v1::NotificationLevel::Mentions => "mentions",
        v1::NotificationLevel::None => "none",
    };
    Some(match setting?.until_ms {
        0 => level.to_owned(),
        until_ms => format!("{level} until {}", format_time(until_ms)),
    })
}

/// Describes a user's settings for a conversation; mostly empty.
pub fn state(state: &v1::ConversationState, now_ms: i64) -> String {
    let mut words = Vec::new();
    let mut say = |applies, word: &str| {
        if applies {
            words.push(word.to_owned());
        }
    };
    say(state.pinned, "pinned");
    say(state.archived, "archived");
    say(state.invited, "invited");
    // The cluster also sets `hidden` for each pending invitation.
    say(state.hidden && !state.invited, "hidden");
    say(state.marked_unread, "marked unread");
    if let Some(choice) = notifications(state.notifications.as_ref(), now_ms) {
        words.push(format!("notifications: {choice}"));
    }
    if state.mentions > 0 {
        words.push(format!(
            "mentions you in message {}",
            state.next_mention_seq
        ));
    }
    if let Some(draft) = &state.draft {
        words.push(format!("draft: {}", printable(&draft.text)));
    }
    words.join(", ")
}

pub fn kind(kind: v1::ConversationKind) -> &'static str {
    match kind {
        v1::ConversationKind::Direct => "direct",
        v1::ConversationKind::Group => "group",
        v1::ConversationKind::Channel => "channel",
        v1::ConversationKind::Room => "room",
        v1::ConversationKind::SupportTeam => "team",
        v1::ConversationKind::Support => "support",
        v1::ConversationKind::Broadcast => "broadcast",
        v1::ConversationKind::Posts => "posts",
        v1::ConversationKind::Thread => "thread",
        v1::ConversationKind::Unspecified => "unknown",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn printable_text_has_no_control_characters() {
        assert_eq!(
            printable("a\x1b[2Jb\u{7}\tc\nd\u{202e}e\u{9b}"),
            "a\u{fffd}[2Jb\u{fffd} c\nd\u{fffd}e\u{fffd}"
        );
    }

    #[test]
    fn sizes_and_durations_use_suitable_units() {
        assert_eq!(bytes(1023), "1023 B");
        assert_eq!(bytes(1536), "1.5 KiB");
        assert_eq!(bytes(5 << 40), "5.0 TiB");
        assert_eq!(bytes(9000 << 40), "9000.0 TiB");
        assert_eq!(duration(59), "59s");
        assert_eq!(duration(3 * 3600 + 62), "3h 1m");
    }

    #[test]
    fn direct_conversation_title_is_the_other_user() {
        assert_eq!(title("direct:alice,bob", "", "bob"), "alice");
        assert_eq!(title("team", "The Team", "bob"), "The Team");
        assert_eq!(title("team", "", "bob"), "team");
        let summary = |name: &str| v1::ConversationSummary {
            conversation_id: "direct:alice,bob".into(),
            other_user: Some(v1::Profile {
                user_id: "alice".into(),
                name: name.into(),
                ..Default::default()
            }),
            ..Default::default()
        };
        assert_eq!(summary_title(&summary("Alice A."), "bob"), "Alice A.");
        assert_eq!(summary_title(&summary(""), "bob"), "alice");
    }

    #[test]
    fn thread_title_has_the_parent_and_the_beginning_of_the_root() {
        let content = v1::Content::plain("Who can\ndrive on Saturday?");
        let summary = v1::ConversationSummary {
            conversation_id: "thread:7,direct:alice,bob".into(),
            root: Some(Box::new(v1::Message {
                body: Some(v1::message::Body::Content(content)),
                ..Default::default()
            })),
            ..Default::default()
        };
        assert_eq!(summary_title(&summary, "bob"), "alice › Who can drive on");
    }

    #[test]
    fn notification_choice_is_not_shown_after_its_end() {
        let setting = |until_ms| v1::NotificationSetting {
            level: v1::NotificationLevel::Mentions.into(),
            until_ms,
        };
        let shown = |until_ms| notifications(Some(&setting(until_ms)), 1_000);
        assert_eq!(shown(0).as_deref(), Some("mentions"));
        assert!(shown(1_001).is_some_and(|text| text.starts_with("mentions until ")));
        assert_eq!(shown(1_000), None);
    }
}
