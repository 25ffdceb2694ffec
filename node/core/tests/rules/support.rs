//! Support conversations: waiting customers, assignment to agents, closing, rating and reopening.

use carillon_core::command::{
    AnnotateMessage, ChangeGroup, ChangeMessage, ChangeSupport, CreateGroup,
};
use carillon_core::groups::settings::GroupChange;
use carillon_core::read;
use carillon_core::records::{ConversationKind, SupportRecord};
use carillon_core::support::{Rating, SupportChange, SupportState};
use carillon_core::text::Text;
use carillon_core::timeline::annotations::Annotation;
use carillon_core::*;

use crate::rules::chat::{Chat, conversation, rejected, user, users};

const CY: &str = "support:desk,cy";

/// Creates a support team with the owner `al`, and the members `bo` and `di`.
fn desk() -> Chat {
    let mut chat = Chat::new();
    let created = chat.apply(CreateGroup {
        conversation: conversation("desk"),
        name: ConversationName::parse("Help").expect("a valid name"),
        creator: user("al"),
        members: users(&["bo", "di"]),
        request_id: RequestId::copied("r").expect("a valid id"),
        kind: ConversationKind::SupportTeam,
        settings: Box::default(),
        consent: None,
    });
    assert!(matches!(created.reply, Reply::GroupCreated(_)));
    chat
}

impl Chat {
    fn change_support(&mut self, actor: &str, change: SupportChange) -> Reply {
        self.apply(ChangeSupport {
            conversation: conversation(CY),
            actor: user(actor),
            change,
        })
        .reply
    }

    fn assign(&mut self, actor: &str, agent: Option<&str>) -> Reply {
        self.change_support(actor, SupportChange::Assign(agent.map(user)))
    }

    fn rate(&mut self, actor: &str, stars: u8) -> Reply {
        let comment = Text::parse("quick").expect("a valid text");
        self.change_support(actor, SupportChange::Rate(Rating { stars, comment }))
    }

    fn queue(&self, state: SupportState) -> Vec<(UserId, SupportRecord)> {
        let desk = conversation("desk");
        let page = read::support_page(&self.view, &desk, state, None, 10);
        assert_eq!(page.next, None);
        page.items
    }

    fn reads(&self, who: &str) -> bool {
        let membership = crate::reader(&self.view, &conversation(CY), &user(who)).access();
        membership.is_ok()
    }
}

fn state(reply: &Reply) -> (SupportState, Option<&str>) {
    match reply {
        Reply::Support(record) => (record.state, record.agent.as_ref().map(UserId::as_str)),
        other => panic!("unexpected reply to a support change: {other:?}"),
    }
}

#[test]
fn customer_waits_until_an_agent_is_assigned() {
    let mut chat = desk();
    assert_eq!(chat.send(CY, "al", "1"), rejected(CommandError::NotAMember));
    let nowhere = chat.send("support:team,cy", "cy", "1");
    assert_eq!(nowhere, rejected(CommandError::ConversationNotFound));
    chat.create("team", "al", &["cy"]);
    let no_team = chat.send("support:team,cy", "cy", "1");
    assert_eq!(no_team, rejected(CommandError::ConversationNotFound));

    chat.sent(CY, "cy", "1");
    let waiting = chat.queue(SupportState::Waiting);
    assert_eq!(waiting.len(), 1);
    let (customer, record) = &waiting[0];
    assert_eq!((customer.as_str(), record.since), ("cy", chat.now));
    assert_eq!((chat.reads("bo"), chat.reads("eve")), (true, false));
    assert_eq!(chat.send(CY, "bo", "1"), rejected(CommandError::NotAMember));
    chat.deliver_all(CY);
    assert!(chat.delivered(CY, "bo").is_empty());

    assert_eq!(
        state(&chat.assign("bo", Some("bo"))),
        (SupportState::Open, Some("bo"))
    );
    assert!(chat.queue(SupportState::Waiting).is_empty());
    assert_eq!(chat.queue(SupportState::Open).len(), 1);
    chat.sent(CY, "bo", "2");
    chat.deliver_all(CY);
    // The agent gets the system message of the assignment, and all entries after it.
    assert_eq!(chat.delivered(CY, "bo"), [2, 3]);
    assert_eq!(chat.delivered(CY, "cy"), [1, 2, 3]);
}

#[test]
fn customer_is_reassigned_by_agent_or_team_admin() {
    let mut chat = desk();
    chat.sent(CY, "cy", "1");
    chat.assign("bo", Some("bo"));
    let agent = user("bo");
    assert_eq!(
        chat.assign("di", Some("di")),
        rejected(CommandError::AssignedToAnotherAgent { agent })
    );
    assert_eq!(
        chat.assign("bo", Some("eve")),
        rejected(CommandError::UserNotAMember)
    );
    assert_eq!(
        chat.assign("bo", Some("cy")),
        rejected(CommandError::InsufficientRole)
    );
    assert_eq!(
        chat.assign("cy", None),
        rejected(CommandError::InsufficientRole)
    );
    assert_eq!(chat.assign("eve", None), rejected(CommandError::NotAMember));
    assert_eq!(state(&chat.assign("bo", Some("di"))).1, Some("di"));
    assert_eq!(chat.send(CY, "bo", "1"), rejected(CommandError::NotAMember));
    assert_eq!(state(&chat.assign("al", Some("bo"))).1, Some("bo"));
    // Each agent gets the entries of the agent's assignments once, even after a second assignment.
    chat.deliver_all(CY);
    assert_eq!(chat.delivered(CY, "bo"), [2, 3, 4]);
    assert_eq!(chat.delivered(CY, "di"), [3, 4]);
    assert_eq!(
        state(&chat.assign("bo", None)),
        (SupportState::Waiting, None)
    );
    assert_eq!(chat.queue(SupportState::Waiting).len(), 1);
    assert_eq!(chat.queue(SupportState::Open).len(), 0);
}

#[test]
fn customer_rates_and_reopens_closed_conversation() {
    let mut chat = desk();
    chat.sent(CY, "cy", "1");
    chat.assign("bo", Some("bo"));
    assert_eq!(
        chat.rate("cy", 5),
        rejected(CommandError::SupportConversationOpen)
    );
    let not_theirs = chat.change_support("di", SupportChange::Close);
    assert_eq!(not_theirs, rejected(CommandError::InsufficientRole));
    let closed = chat.change_support("bo", SupportChange::Close);
    assert_eq!(state(&closed), (SupportState::Closed, None));
    assert_eq!(chat.rate("bo", 5), rejected(CommandError::InsufficientRole));
    assert_eq!(state(&chat.rate("cy", 5)).0, SupportState::Closed);

    chat.now.0 += 1_000;
    chat.sent(CY, "cy", "2");
    let waiting = chat.queue(SupportState::Waiting);
    assert_eq!(waiting[0].1.since, chat.now);
    let rating = waiting[0]
        .1
        .rating
        .as_ref()
        .expect("the rating is retained");
    assert_eq!((rating.stars, rating.comment.as_str()), (5, "quick"));
    assert!(chat.queue(SupportState::Closed).is_empty());
    // Further messages do not change the customer's place in the queue.
    chat.now.0 += 1_000;
    chat.sent(CY, "cy", "3");
    assert_eq!(chat.queue(SupportState::Waiting), waiting);
}

#[test]
fn support_conversation_requires_customer_and_existing_team() {
    let mut chat = desk();
    chat.sent(CY, "cy", "1");
    assert_eq!(
        chat.add(CY, "cy", users(&["di"])),
        rejected(CommandError::NotAGroup)
    );
    let deletion = chat.apply(ChangeGroup {
        conversation: conversation("desk"),
        actor: user("al"),
        change: GroupChange::Delete,
    });
    assert!(matches!(deletion.reply, Reply::GroupChanged(_)));
    let other = chat.send("support:desk,ed", "ed", "1");
    assert_eq!(other, rejected(CommandError::ConversationNotFound));
    let known = chat.send(CY, "cy", "2");
    assert_eq!(known, rejected(CommandError::ConversationNotFound));
    assert!(!chat.reads("bo") && chat.reads("cy"));
}

#[test]
fn departed_agent_is_unassigned() {
    let mut chat = desk();
    chat.sent(CY, "cy", "1");
    chat.assign("bo", Some("bo"));
    chat.remove("desk", "al", &["bo"]);
    assert!(!chat.reads("bo"));
    assert_eq!(chat.send(CY, "bo", "1"), rejected(CommandError::NotAMember));
    assert_eq!(state(&chat.assign("di", Some("di"))).1, Some("di"));
}

#[test]
fn departed_agent_gets_no_new_customer_messages() {
    let mut chat = desk();
    chat.sent(CY, "cy", "1");
    chat.assign("bo", Some("bo"));
    chat.deliver_all(CY);
    chat.remove("desk", "al", &["bo"]);
    chat.now.0 += 1_000;
    // Entry 3 is the system message that unassigns bo.
    assert_eq!(chat.sent(CY, "cy", "2"), (4, false));
    chat.deliver_all(CY);
    assert_eq!(chat.delivered(CY, "bo"), [2, 3]);
    assert_eq!(chat.delivered(CY, "cy"), [1, 2, 3, 4]);
    let row = read::row(&chat.view, &user("bo"), &conversation(CY));
    assert!(!row.expect("the row exists").is_listed());
    let waiting = chat.queue(SupportState::Waiting);
    assert_eq!((waiting[0].1.since, &waiting[0].1.agent), (chat.now, &None));
    assert!(chat.queue(SupportState::Open).is_empty());
    let summary = read::conversation(&chat.view, &conversation(CY));
    assert_eq!(summary.expect("the conversation exists").member_count, 1);

    // An agent who rejoins the team before the customer's next message stays assigned.
    chat.assign("di", Some("di"));
    chat.remove("desk", "al", &["di"]);
    chat.add("desk", "al", users(&["di"]));
    assert_eq!(chat.sent(CY, "cy", "3"), (6, false));
    assert_eq!(chat.queue(SupportState::Open).len(), 1);
}

#[test]
fn departed_agent_may_not_change_support_conversations() {
    let mut chat = desk();
    chat.sent(CY, "cy", "1");
    chat.assign("bo", Some("bo"));
    chat.sent(CY, "bo", "1");
    chat.remove("desk", "al", &["bo"]);
    let deleted = chat.apply(ChangeMessage {
        conversation: conversation(CY),
        actor: user("bo"),
        seq: Seq(3),
        content: None,
        window_ms: 60_000,
    });
    assert_eq!(deleted.reply, rejected(CommandError::NotAMember));
    let pinned = chat.apply(AnnotateMessage {
        conversation: conversation(CY),
        actor: user("bo"),
        seq: Seq(1),
        annotation: Annotation::Pin,
        is_set: true,
        reactor: None,
    });
    assert_eq!(pinned.reply, rejected(CommandError::NotAMember));
}

#[test]
fn departed_agent_gets_no_changes_of_messages() {
    for content in [Some("secret".into()), None] {
        let mut chat = desk();
        chat.sent(CY, "cy", "1");
        chat.assign("bo", Some("bo"));
        chat.sent(CY, "cy", "2");
        chat.remove("desk", "al", &["bo"]);
        chat.apply(ChangeMessage {
            conversation: conversation(CY),
            actor: user("cy"),
            seq: Seq(3),
            content,
            window_ms: 60_000,
        });
        chat.deliver_all(CY);
        // Entry 4 unassigns bo, and entry 5 reports the change.
        assert_eq!(chat.delivered(CY, "bo"), [2, 3, 4]);
        assert_eq!(chat.delivered(CY, "cy"), [1, 2, 3, 4, 5]);
        assert_eq!(chat.queue(SupportState::Waiting).len(), 1);
    }
}
