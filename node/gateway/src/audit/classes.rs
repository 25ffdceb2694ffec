//! The table that says how the audit log treats each method.

use carillon_proto::methods::Method;

/// How the calls of a method are recorded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Class {
    /// A call runs only after its record is stored.
    Strict,
    /// The same, for methods that an application calls for each of its users. The number of
    /// records is limited, and only the first call of a record waits.
    Frequent,
    /// A call waits for its record only for a short time, because it must work without a quorum
    /// and on full disks.
    Repair,
    /// A call changes no data and returns no content, and monitors repeat it all day. Its record
    /// is stored at the end of the window.
    Status,
}

/// In a row: all methods of the service that no earlier row names.
const OTHERS: &[&str] = &[];

/// The service, its methods and their class. `Admin` has no default, because the wrong class would
/// either block a repair or skip a record.
const TABLE: [(&str, &[&str], Class); 9] = [
    ("Chat", OTHERS, Class::Frequent),
    (
        "Backend",
        &["GetUsers", "SendNotification", "UpdateUsers"],
        Class::Frequent,
    ),
    // They return no content, and must explain the very shard that would store their record.
    (
        "Backend",
        &["ExplainDelivery", "InspectUser"],
        Class::Repair,
    ),
    (
        "Backend",
        &["CheckToken", "ListRecentErrors"],
        Class::Status,
    ),
    ("Backend", OTHERS, Class::Strict),
    ("Moderation", OTHERS, Class::Strict),
    ("Admin", &["EraseUser", "ListAuditRecords"], Class::Strict),
    (
        "Admin",
        &[
            "AbandonSegment",
            "CancelDemotion",
            "CancelMerge",
            "CancelMove",
            "CancelPromotion",
            "CreateBackup",
            "DeleteBackups",
            "Demote",
            "FinalizeUpgrade",
            "GetJoinToken",
            "MergeShards",
            "MoveReplica",
            "OffloadConversation",
            "Promote",
            "RecoverShard",
            "RemoveNode",
            "RepairSegments",
            "RestartNode",
            "RotateJoinToken",
            "SetCanary",
            "SetNodeState",
            "SplitShard",
            "TransferLeader",
            "UpdateClusterSettings",
            "VerifyBackup",
        ],
        Class::Repair,
    ),
    (
        "Admin",
        &[
            "ChecksumShard",
            // It changes nothing. The login with the link has a record of its own.
            "CreateConsoleLink",
            "FlushShard",
            "GetBackupStatus",
            "GetCluster",
            "GetClusterSettings",
            "GetDrain",
            "GetLoad",
            "GetMetricHistory",
            "GetTiers",
            "ListBackups",
            "ListEvents",
            "ListMoves",
            "ListNodes",
            "ListProblems",
            "ListShards",
            "PlanPlacement",
            "PlanShardRecovery",
        ],
        Class::Status,
    ),
];

impl Class {
    /// The class of a method.
    pub fn of(method: &Method) -> Self {
        row(method).unwrap_or(Class::Strict)
    }
}

fn row(method: &Method) -> Option<Class> {
    let found = TABLE.iter().find(|(of, methods, _)| {
        *of == service(method) && (methods.is_empty() || methods.contains(&method.name()))
    });
    found.map(|(_, _, class)| *class)
}

/// The name of a method's service, without its package.
pub(super) fn service(method: &Method) -> &str {
    method.descriptor().parent_service().name()
}

/// Whether a method changes something. Some reads are not marked as such in the contract, so that
/// viewers and standbys reject them.
pub(super) fn is_change(method: &Method) -> bool {
    let (name, verbs) = (method.name(), ["Get", "List", "Read", "Test"]);
    !method.is_read() && !verbs.iter().any(|verb| name.starts_with(verb))
}

#[cfg(test)]
mod tests {
    use carillon_proto::json::CONTRACT;

    use super::*;

    #[test]
    fn each_method_has_a_row_and_each_row_a_method() {
        let mut known = Vec::new();
        for of in CONTRACT.services() {
            if of.package_name() == "carillon.internal.v1" {
                continue;
            }
            for method in of.methods() {
                let path = format!("/{}/{}", of.full_name(), method.name());
                let method = Method::at(&path).expect("a method of the API");
                assert!(row(method).is_some(), "add {path} to TABLE");
                known.push((service(method), method.name()));
            }
        }
        for (of, methods, _) in TABLE {
            for method in methods {
                assert!(known.contains(&(of, *method)), "{of}.{method} is unknown");
            }
        }
    }
}
