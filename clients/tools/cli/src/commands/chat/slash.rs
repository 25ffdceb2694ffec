//! Chat commands: lines that begin with a slash.
//!
//! It parses each line that the user enters in `carillon chat`, for the full-screen mode and the
//! line-based one. An invalid command is never sent as a message, so a typo reaches no other user.

/// What an entered line means.
#[derive(Debug, PartialEq, Eq)]
pub enum Line {
    Blank,
    /// Send this text as a message.
    Say(String),
    List,
    /// Load this many older messages.
    History(u32),
    /// Open a conversation by its number in the list, its ID or its title.
    Switch(String),
    /// Open the direct conversation with this user.
    With(String),
    Call(Call),
    Read,
    Help,
    Quit,
    /// An invalid command, with the reason.
    Wrong(String),
}

/// A command that calls the cluster, and is the same in both modes.
#[derive(Debug, PartialEq, Eq)]
pub enum Call {
    Search(String),
    New {
        name: String,
        members: Vec<String>,
    },
    Add(Vec<String>),
    Members,
    /// Replace the user's last message with this text.
    Edit(String),
    /// Delete the user's last message.
    Delete,
    /// React to the last message, from any user.
    React(String),
    /// Open the thread of the message with this `seq`, or of the last one.
    Thread(Option<u64>),
}

/// The commands with their descriptions, for `/help`. `usage` also finds a command here by its
/// first word, so a command that is missing counts as unknown when its arguments are wrong.
pub const COMMANDS: [(&str, &str); 16] = [
    ("/list", "list your conversations"),
    ("/switch NAME", "open a conversation by name, id or number"),
    ("/with USER", "open the direct conversation with a user"),
    ("/new NAME USER …", "create a group and open it"),
    ("/add USER …", "add members to this group"),
    ("/members", "list the members of this conversation"),
    ("/history [N]", "load N older messages"),
    (
        "/search WORDS",
        "search here, or everywhere if nothing is open",
    ),
    ("/edit TEXT", "replace your last message with TEXT"),
    ("/delete", "delete your last message"),
    ("/react 👍", "react to the last message"),
    ("/thread [N]", "open thread N, or that of the last message"),
    ("/read", "mark this conversation as read"),
    ("/help", "show this help"),
    ("/quit", "leave"),
    ("//TEXT", "send TEXT with one / before it"),
];

const HISTORY_DEFAULT: u32 = 20;
/// Maximum number of messages for `/history`.
pub const HISTORY_MAX: u32 = 500;

pub fn parse(line: &str) -> Line {
    let line = line.trim();
    if line.is_empty() {
        return Line::Blank;
    }
    let Some(command) = line.strip_prefix('/') else {
        return Line::Say(line.to_owned());
    };

    // Two slashes send a message that starts with one.
    if command.starts_with('/') {
        return Line::Say(command.to_owned());
    }

    let command = command.trim_start();
    let mut words = command.split_whitespace();
    let typed = words.next().unwrap_or_default();
    let name = full_name(typed);
    let rest: Vec<String> = words.map(str::to_owned).collect();

    match (name, rest.as_slice()) {
        ("list", []) => Line::List,
        ("history", []) => Line::History(HISTORY_DEFAULT),
        ("history", [count]) => match count.parse() {
            Ok(count @ 1..=HISTORY_MAX) => Line::History(count),
            _ => Line::Wrong(format!("/history takes a number from 1 to {HISTORY_MAX}")),
        },
        ("switch", [_, ..]) => Line::Switch(rest.join(" ")),
        ("search", [_, ..]) => Line::Call(Call::Search(rest.join(" "))),
        ("with", [user]) => Line::With(user.clone()),
        ("new", [name, members @ ..]) => Line::Call(Call::New {
            name: name.clone(),
            members: members.to_vec(),
        }),
        ("add", [_, ..]) => Line::Call(Call::Add(rest)),
        ("members", []) => Line::Call(Call::Members),
        // Keep spaces and line breaks in the text.
        ("edit", [_, ..]) => Line::Call(Call::Edit(command[typed.len()..].trim().to_owned())),
        ("delete", []) => Line::Call(Call::Delete),
        ("react", [reaction]) => Line::Call(Call::React(reaction.clone())),
        ("thread", []) => Line::Call(Call::Thread(None)),
        ("thread", [number]) => match number.parse() {
            Ok(seq) => Line::Call(Call::Thread(Some(seq))),
            Err(_) => Line::Wrong("/thread takes the number of a thread".to_owned()),
        },
        ("read", []) => Line::Read,
        ("help", []) => Line::Help,
        ("quit", []) => Line::Quit,
        _ => Line::Wrong(match usage(name) {
            Some(usage) => format!("usage: {usage}"),
            None => format!("unknown command /{typed}; see /help"),
        }),
    }
}

/// Returns the full name of a command that may be abbreviated.
fn full_name(typed: &str) -> &str {
    match typed {
        "l" => "list",
        "h" => "history",
        "s" => "switch",
        "f" => "search",
        "w" => "with",
        "m" => "members",
        "e" => "edit",
        "r" => "read",
        "t" => "thread",
        "?" => "help",
        "q" | "exit" => "quit",
        name => name,
    }
}

/// Returns a command with its arguments, as in `COMMANDS`.
fn usage(name: &str) -> Option<&'static str> {
    let mut usages = COMMANDS.iter().map(|(usage, _)| *usage);
    usages.find(|usage| {
        let command = usage.split(' ').next().unwrap_or_default();
        command.strip_prefix('/') == Some(name)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(list: &[&str]) -> Vec<String> {
        list.iter().map(|word| (*word).to_owned()).collect()
    }

    #[test]
    fn parses_messages_and_commands() {
        let rows = [
            ("  ", Line::Blank),
            (" hello there ", Line::Say("hello there".into())),
            ("//shrug", Line::Say("/shrug".into())),
            ("/list", Line::List),
            ("/history", Line::History(HISTORY_DEFAULT)),
            ("/history 5", Line::History(5)),
            ("/switch My Team", Line::Switch("My Team".into())),
            (
                "/search from:bob lunch",
                Line::Call(Call::Search("from:bob lunch".into())),
            ),
            ("/with bob", Line::With("bob".into())),
            (
                "/new team bob carol",
                Line::Call(Call::New {
                    name: "team".into(),
                    members: words(&["bob", "carol"]),
                }),
            ),
            (
                "/add bob carol",
                Line::Call(Call::Add(words(&["bob", "carol"]))),
            ),
            (
                "/edit so  then\nend",
                Line::Call(Call::Edit("so  then\nend".into())),
            ),
            ("/delete", Line::Call(Call::Delete)),
            ("/react 👍", Line::Call(Call::React("👍".into()))),
            ("/thread 7", Line::Call(Call::Thread(Some(7)))),
            ("/q", Line::Quit),
        ];
        for (typed, meant) in rows {
            assert_eq!(parse(typed), meant, "{typed:?}");
        }
    }

    #[test]
    fn invalid_commands_are_not_sent_as_messages() {
        for typed in [
            "/",
            "/nope",
            "/with",
            "/with a b",
            "/history 0",
            "/quit now",
        ] {
            assert!(matches!(parse(typed), Line::Wrong(_)), "{typed:?}");
        }
    }

    #[test]
    fn wrong_arguments_show_the_usage() {
        for typed in ["/with", "/w a b"] {
            assert_eq!(parse(typed), Line::Wrong("usage: /with USER".into()));
        }
        let unknown = "unknown command /nope; see /help";
        assert_eq!(parse("/nope"), Line::Wrong(unknown.into()));
    }
}
