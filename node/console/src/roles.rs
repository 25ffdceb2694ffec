//! The table of who may call which method in the console, and what they get to see.
//!
//! Invariant: no role may call a method that has no row.

use carillon_auth::console::ConsoleRole::{Admin, Agent, Auditor, Developer, Moderator, Viewer};
use carillon_auth::console::{ConsoleRole, ConsoleSession};
use carillon_base::error::{Failure, Reason};
use carillon_proto::methods::Method;

/// The content that the responses of a method keep.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Content {
    /// None.
    Hidden,
    /// That of support conversations.
    OfSupport,
    /// All.
    Shown,
    /// All, but the call needs a reason.
    WithReason,
}

struct Row {
    /// Each of these roles may call the methods.
    roles: &'static [ConsoleRole],
    content: Content,
    service: &'static str,
    /// Separated by spaces.
    methods: &'static str,
}

static TABLE: [Row; 14] = [
    Row {
        roles: &[Viewer, Admin],
        content: Content::Hidden,
        service: "Admin",
        methods: "GetBackupStatus GetCluster GetClusterSettings GetDrain GetLoad GetMetricHistory \
                  GetTiers ListEvents ListMoves ListNodes ListProblems ListShards",
    },
    // The rejection of a plan may name the conversation of a rule.
    Row {
        roles: &[Admin],
        content: Content::Hidden,
        service: "Admin",
        methods: "CancelMerge CancelMove ChecksumShard FinalizeUpgrade MergeShards \
                  MoveReplica OffloadConversation PlanPlacement RemoveNode RestartNode SetCanary \
                  SetNodeState SplitShard TransferLeader UpdateClusterSettings",
    },
    Row {
        roles: &[Auditor],
        content: Content::Hidden,
        service: "Admin",
        methods: "ListAuditRecords",
    },
    // Secrets, quorum recovery, promotion, erasure and backups need a certificate. A call about
    // backups names any store, which the node opens with its own credentials.
    Row {
        roles: &[],
        content: Content::Hidden,
        service: "Admin",
        methods: "AbandonSegment CancelDemotion CancelPromotion CreateBackup \
                  CreateConsoleLink DeleteBackups Demote EraseUser FlushShard GetJoinToken \
                  ListBackups PlanShardRecovery Promote RecoverShard RepairSegments \
                  RotateJoinToken VerifyBackup",
    },
    Row {
        roles: &[Developer, Moderator],
        content: Content::Hidden,
        service: "Backend",
        methods: "ExplainDelivery GetUsers InspectConversation InspectUser SearchGroups SearchUsers",
    },
    Row {
        roles: &[Developer],
        content: Content::Hidden,
        service: "Backend",
        methods: "CheckToken DeleteDeadLetters ListDeadLetters ListRecentErrors RetryDeadLetters \
                  TestPushTargets TestWebhook",
    },
    Row {
        roles: &[Moderator],
        content: Content::Hidden,
        service: "Backend",
        methods: "BanUser ReactivateUser RevokeTokens SignOutUser",
    },
    Row {
        roles: &[Moderator],
        content: Content::WithReason,
        service: "Backend",
        methods: "SearchMessages",
    },
    Row {
        roles: &[],
        content: Content::Hidden,
        service: "Backend",
        methods: "DeleteUser ImportAnnotations ImportMessages SendNotification UpdateUsers",
    },
    Row {
        roles: &[Moderator],
        content: Content::Hidden,
        service: "Moderation",
        methods: "DeleteMedia DeleteMessages GetFilters ModerateGroup ResolveReport TestFilters \
                  UpdateFilters",
    },
    Row {
        roles: &[Moderator],
        content: Content::Shown,
        service: "Moderation",
        methods: "ListReports",
    },
    Row {
        roles: &[Moderator],
        content: Content::WithReason,
        service: "Moderation",
        methods: "ReadMedia ReadMessages",
    },
    // The gateway checks the user and the conversation of each call and frame.
    Row {
        roles: &[Agent],
        content: Content::OfSupport,
        service: "Chat",
        methods: "AddReaction AssignSupportConversation CloseSupportConversation Connect \
                  DeleteMessage DeleteReaction EditMessage GetConversation GetMediaUrls \
                  GetPresence GetProfiles GetServerInfo GetSettings ListContacts \
                  ListConversations ListEdits ListMembers ListMessages ListPins ListReactions \
                  ListReceipts ListSupportConversations MarkRead PinMessage SendMessage Sync \
                  UnpinMessage UpdateConversationState",
    },
    Row {
        roles: &[],
        content: Content::Hidden,
        service: "Chat",
        methods: "AddContact AddFollowers AddMembers BlockUser CancelScheduledMessage \
                  CreateConversation CreateInviteCode CreateReport CreateUpload DeleteContact \
                  DeleteConversation DeleteDevice DeleteInviteCode Follow GetAuthor \
                  HideConversation HideMessages JoinConversation ListDevices ListFeed \
                  ListFollowers ListFollowing ListInvitations ListJoinRequests \
                  ListScheduledMessages RateSupportConversation RejectJoinRequests \
                  RemoveFollowers RemoveMembers ScheduleMessage Search SearchConversations \
                  SearchProfiles SearchPublicGroups SetPushTarget UnblockUser Unfollow \
                  UpdateContact UpdateConversation UpdateMember UpdateProfile UpdateSettings",
    },
];

/// The name of a method's service, without its package.
pub(crate) fn service(method: &Method) -> &str {
    method.descriptor().parent_service().name()
}

fn row(method: &Method) -> Option<&'static Row> {
    TABLE.iter().find(|row| {
        let mut methods = row.methods.split(' ');
        row.service == service(method) && methods.any(|name| name == method.name())
    })
}

/// Checks that a person may call a method, and returns the content that they get.
pub(crate) fn authorize(session: &ConsoleSession, method: &Method) -> Result<Content, Failure> {
    let name = method.name();
    let message = match row(method) {
        Some(row) if session.has_any(row.roles) => return Ok(row.content),
        Some(row) if !row.roles.is_empty() => {
            let roles = ConsoleRole::list(row.roles);
            format!("{name} needs one of these roles: {roles}")
        }
        _ => format!("no role may call {name} in the console; use the command line"),
    };
    Err(Failure::new(Reason::NotAllowed, message))
}

/// The methods that a person may call, such as `Admin.GetCluster`.
pub(crate) fn methods_of(session: &ConsoleSession) -> Vec<String> {
    let mut all = Vec::new();
    for row in TABLE.iter().filter(|row| session.has_any(row.roles)) {
        for name in row.methods.split(' ') {
            all.push(format!("{}.{name}", row.service));
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use carillon_proto::json::CONTRACT;

    use super::*;

    #[test]
    fn each_method_has_one_row_and_each_row_has_methods() {
        let mut known = Vec::new();
        for of in CONTRACT.services() {
            for method in of.methods() {
                let path = format!("/{}/{}", of.full_name(), method.name());
                let Some(method) = Method::at(&path) else {
                    continue;
                };
                let row = row(method).unwrap_or_else(|| panic!("add {path} to TABLE"));
                let is_stream = method.descriptor().is_server_streaming();
                let is_served = !is_stream || method.name() == "Connect";
                assert!(is_served || row.roles.is_empty(), "{path} is a stream");
                known.push((service(method), method.name()));
            }
        }
        for row in &TABLE {
            for name in row.methods.split(' ') {
                let index = known.iter().position(|one| *one == (row.service, name));
                let index = index.unwrap_or_else(|| panic!("{name} is unknown or repeated"));
                known.swap_remove(index);
            }
        }
    }

    #[test]
    fn only_moderators_and_agents_get_content() {
        for row in &TABLE {
            match row.content {
                Content::Hidden => {}
                Content::OfSupport => assert_eq!(row.roles, [Agent]),
                Content::Shown | Content::WithReason => assert_eq!(row.roles, [Moderator]),
            }
        }
    }
}
