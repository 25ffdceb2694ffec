//! Formats the output of the line-based chat.
//!
//! It returns strings, and does no I/O. Text from users passes through `format::printable`, so that
//! it cannot control the terminal.

use carillon_client::proto as v1;

use crate::commands::chat::snapshot::unread;
use crate::commands::conversation::preview;
use crate::commands::group::role;
use crate::format;
use crate::output::Paint;

/// Formats the messages, days and notices of one chat.
#[derive(Debug)]
pub struct View {
    pub paint: Paint,
    user: String,
    /// Day of the last message. A new day gets its own line.
    last_day: Option<String>,
}

impl View {
    pub fn new(user: &str, paint: Paint) -> Self {
        Self {
            paint,
            user: user.to_owned(),
            last_day: None,
        }
    }

    /// Returns the first line of a conversation that was just opened. The next message shows its
    /// day again. `title` must be printable.
    pub fn heading(&mut self, title: &str, id: &str) -> String {
        self.last_day = None;
        let id = if title == id {
            String::new()
        } else {
            self.paint.dim(&format!("  {}", format::printable(id)))
        };
        format!("── {}{id}", self.paint.bold(title))
    }

    /// Returns a message, after a line for its day if that is new.
    pub fn message(&mut self, message: &v1::Message) -> String {
        let day = format::day(message.sent_at_ms);
        let mut text = String::new();
        if self.last_day.as_ref() != Some(&day) {
            text.push_str(&self.paint.dim(&format!("   {day}")));
            text.push('\n');
            self.last_day = Some(day);
        }
        text.push_str(&self.line(message));
        text
    }

    /// Returns a message that was shown before, in its new form.
    pub fn changed(&self, message: &v1::Message) -> String {
        let notice = self
            .paint
            .dim(&format!("↻ message {} has changed:", message.seq));
        format!("{notice}\n{}", self.line(message))
    }

    /// Returns older messages with their days.
    pub fn earlier<'a>(&self, messages: impl Iterator<Item = &'a v1::Message>) -> String {
        // A separate view keeps `last_day` at the newest message.
        let mut view = Self::new(&self.user, self.paint);
        let lines: Vec<String> = messages.map(|message| view.message(message)).collect();
        lines.join("\n")
    }

    fn line(&self, message: &v1::Message) -> String {
        let clock = self.paint.dim(&format::clock(message.sent_at_ms));
        let content = format::content(message);
        if message.system().is_some() {
            return format!("{clock}  {}", self.paint.dim(&content));
        }
        let sender = format::printable(&message.sender_id);
        let name = if sender == self.user {
            self.paint.bold(&sender)
        } else {
            self.paint.name(&sender)
        };
        // Indent further lines to the start of the text: clock, two spaces, name, two spaces.
        let indent = " ".repeat(5 + 2 + sender.chars().count() + 2);
        format!(
            "{clock}  {name}  {}",
            content.replace('\n', &format!("\n{indent}"))
        )
    }

    /// Returns a search result, with the conversation's title if the search covered all
    /// conversations.
    /// `title` must be printable.
    pub fn found(&self, hit: &v1::SearchHit, title: Option<&str>) -> String {
        let message = hit.message.clone().unwrap_or_default();
        let (day, clock) = (
            format::day(message.sent_at_ms),
            format::clock(message.sent_at_ms),
        );
        let place = title.map(|title| format!("{title}: ")).unwrap_or_default();
        format!(
            "{}  {place}{}  {}",
            self.paint.dim(&format!("{day} {clock}")),
            self.paint.name(&format::printable(&message.sender_id)),
            crate::commands::search::marked(hit, self.paint)
        )
    }

    /// Returns a notice about a message in another conversation.
    pub fn elsewhere(&self, summary: &v1::ConversationSummary) -> String {
        let title = format::summary_title(summary, &self.user);
        let notice = format!("● {} unread in {title}", unread(summary));
        let hint = match preview(&format::preview_text(summary)).as_str() {
            "" => format!("/switch {title}"),
            preview => format!("({preview})  /switch {title}"),
        };
        format!("{} {}", self.paint.warn(&notice), self.paint.dim(&hint))
    }

    pub fn members(&self, members: &[v1::Member]) -> String {
        let names = members.iter().map(|member| {
            let name = self.paint.name(&format::printable(&member.user_id));
            match member.role() {
                v1::MemberRole::Member => name,
                other => format!("{name} ({})", role(other)),
            }
        });
        names.collect::<Vec<_>>().join(", ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_have_days_times_and_names() {
        let mut view = View::new("alice", Paint::off());
        let message = |sender: &str, text: &str, at_ms| v1::Message {
            sender_id: sender.into(),
            sent_at_ms: at_ms,
            body: Some(v1::message::Body::Content(v1::Content::plain(text))),
            ..Default::default()
        };
        let noon = 1_790_000_000_000;
        let first = view.message(&message("bob", "one\ntwo", noon));
        let lines: Vec<&str> = first.lines().collect();
        assert_eq!(lines.len(), 3, "{first}");
        assert!(lines[1].ends_with("  bob  one"), "{first}");
        assert_eq!(lines[2], format!("{}two", " ".repeat(12)));
        let second = view.message(&message("alice", "x\x1b[2J", noon + 1));
        assert_eq!(second.lines().count(), 1);
        assert!(second.ends_with("alice  x\u{fffd}[2J"), "{second}");
    }
}
