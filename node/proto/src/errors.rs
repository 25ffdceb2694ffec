//! The errors of the API: for each reason its gRPC code, when it happens, and whether a retry can
//! succeed.
//!
//! Nodes and the tables in `docs/reference/errors.md` use this list. SDKs need it only to name
//! errors: an error itself says whether and when to retry.
//!
//! Names in parentheses at the end of a description, such as (`limit`, `max`), are the keys of the
//! error's metadata.

use tonic::Code;

/// Whether the same request can succeed later.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Retry {
    /// No.
    No,
    /// Yes, after about this number of milliseconds. Only these errors have a
    /// `google.rpc.RetryInfo`, and SDKs retry automatically.
    After(u32),
    /// Yes, once this condition holds. SDKs return the error.
    Once(&'static str),
}

/// Declares [`Reason`]. A row is `variant = name: code, retry, when;`. The last part may use
/// Markdown with links relative to `docs/reference/errors.md`.
macro_rules! reasons {
    ($(
        $(#[$doc:meta])*
        $api:ident {
            $($variant:ident = $name:literal:
                $code:ident, $retry:ident $(($detail:literal))?, $when:literal;)+
        }
    )+) => {
        /// Why a request failed. Programs distinguish errors by it.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Reason {
            $($(#[doc = $when] $variant,)+)+
        }

        impl Reason {
            $(
                $(#[$doc])*
                pub const $api: &'static [Self] = &[$(Self::$variant,)+];
            )+

            const fn row(self) -> (&'static str, Code, Retry, &'static str) {
                match self {
                    $($(Self::$variant => {
                        ($name, Code::$code, Retry::$retry $(($detail))?, $when)
                    })+)+
                }
            }
        }
    };
}

// Programs match on the names, so a released one must not change. `Reason::parse` needs each pair
// of code and name to be unique. The number in `After` is in milliseconds.
reasons! {
    /// The reasons of `carillon.v1`. The admin API uses some of them, too.
    CLIENT {
        InvalidId = "INVALID_ID": InvalidArgument, No,
            "an id is empty, too long, or has an invalid character; a direct id is not canonical; \
             a group's id has a ':'; an id has no tenant, or another one \
             (`field`, for long ones `max`, `actual`)";
        InvalidContent = "INVALID_CONTENT": InvalidArgument, No,
            "neither text nor attachments, or a part that is unknown, incomplete or too long: the \
             text names it";
        InvalidRole = "INVALID_ROLE": InvalidArgument, No,
            "a missing or unknown role";
        InvalidReaction = "INVALID_REACTION": InvalidArgument, No,
            "a reaction that is empty, longer than 64 bytes, or has control characters";
        InvalidFilter = "INVALID_FILTER": InvalidArgument, No,
            "an unknown filter of the conversation or contact list; or a \
             [filter or order of a search](../chat/attributes.md) that is incomplete, or does not \
             suit the attribute's type";
        InvalidAttribute = "INVALID_ATTRIBUTE": InvalidArgument, No,
            "the value of a [declared attribute](../chat/attributes.md) does not have its type \
             (`attribute`)";
        SeqsRequired = "SEQS_REQUIRED": InvalidArgument, No,
            "the request names no messages";
        InvalidTimeZone = "INVALID_TIME_ZONE": InvalidArgument, No,
            "a time zone that the IANA database does not have";
        InvalidPushTarget = "INVALID_PUSH_TARGET": InvalidArgument, No,
            "the token, URL, app id or key of a [push target](../chat/push.md) is invalid (`field`)";
        InvalidPageToken = "INVALID_PAGE_TOKEN": InvalidArgument, No,
            "a token that this call did not return";
        MemberIdsRequired = "MEMBER_IDS_REQUIRED": InvalidArgument, No,
            "`member_ids` or `user_ids` is empty";
        TooLarge = "TOO_LARGE": InvalidArgument, No,
            "the request, or a part of it, exceeds a [limit](limits.md) (`limit`, `max`, `actual`)";
        MediaTypeNotAllowed = "MEDIA_TYPE_NOT_ALLOWED": InvalidArgument, No,
            "an invalid MIME type, or one that the cluster does not allow for uploads";
        ReasonRequired = "REASON_REQUIRED": InvalidArgument, No,
            "a call in the [console](../operate/console.md) reads content, and has no \
             `carillon-reason`";
        InvalidRequest = "INVALID_REQUEST": InvalidArgument, No,
            "a request, or a JSON frame of a WebSocket, is not a valid message, or a value is \
             missing or invalid; the text names it";
        InvalidFrame = "INVALID_FRAME": InvalidArgument, No,
            "a frame is not a valid message; the stream ends";
        UnknownFrame = "UNKNOWN_FRAME": InvalidArgument, No,
            "a frame is empty or of an unknown kind; the stream goes on";

        UserIdRequired = "USER_ID_REQUIRED": Unauthenticated, No,
            "no `carillon-user`";
        CredentialMissing = "CREDENTIAL_MISSING": Unauthenticated, No,
            "no `authorization`";
        CredentialInvalid = "CREDENTIAL_INVALID": Unauthenticated, No,
            "an invalid token or API key; the text has the cause (`api_key`, if it has expired)";
        TokenExpired = "TOKEN_EXPIRED": Unauthenticated, Once("the client has a new token"),
            "the token has expired, or is [revoked](../backend/tokens.md#revoke-tokens)";

        NotAllowed = "NOT_ALLOWED": PermissionDenied, No,
            "a token of another user or device, a missing scope or role, an API key that is \
             bound to other users or conversations, or a \
             [reserved](../chat/closed-apps.md) call, id or kind";
        InsufficientRole = "INSUFFICIENT_ROLE": PermissionDenied, No,
            "the caller's role in the group does not allow it ([groups](../chat/groups.md)); or a \
             user writes to a [broadcast](../chat/broadcasts.md), or reacts to one";
        NotSender = "NOT_SENDER": PermissionDenied, No,
            "only the sender can edit a message";
        BlockedByRecipient = "BLOCKED_BY_RECIPIENT": PermissionDenied, No,
            "the recipient has blocked the caller ([contacts](../chat/contacts.md))";
        Banned = "BANNED": PermissionDenied, Once("`until_ms` has passed"),
            "the application backend has banned the caller; the text has its reason (`until_ms`; \
             absent: until `ReactivateUser`), or has [suspended](../chat/tenants.md#suspend-a-tenant) \
             their tenant";
        UserDeleted = "USER_DELETED": PermissionDenied, No,
            "the application backend has deleted the caller";
        ProfileFieldLocked = "PROFILE_FIELD_LOCKED": PermissionDenied, No,
            "the call would change a [locked field](../chat/profiles.md#lock-fields) of the \
             profile (`field`)";
        JoinRequestRejected = "JOIN_REQUEST_REJECTED": PermissionDenied,
            Once("`until_ms` has passed"),
            "the group has rejected or removed the caller, or they have just joined and left (`until_ms`)";
        RejectedByFilter = "REJECTED_BY_FILTER": PermissionDenied, No,
            "a text has a word or a domain that a [filter](../backend/filters.md) rejects (`field`)";
        RejectedByReview = "REJECTED_BY_REVIEW": PermissionDenied, No,
            "the application backend [rejected the \
             message](../backend/webhooks.md#review-messages), or cannot review it; the text has \
             the reason";
        NotAContact = "NOT_A_CONTACT": PermissionDenied,
            Once("the recipient has written, or has accepted a request and allows contacts"),
            "the recipient's `can_message` does not allow a [first message](../chat/consent.md) \
             from the caller";
        Muted = "MUTED": PermissionDenied, Once("`until_ms` has passed"),
            "the caller is muted in the group (`until_ms`)";

        ConversationNotFound = "CONVERSATION_NOT_FOUND": NotFound, No,
            "no such conversation, or the caller is not in it, or no longer; \
             in `MarkRead`: not in the caller's list";
        MessageNotFound = "MESSAGE_NOT_FOUND": NotFound, No,
            "no message at this `seq`, a system message, or a message that the caller cannot see";
        ReportNotFound = "REPORT_NOT_FOUND": NotFound, No,
            "no [report](../backend/moderation.md) has this id, or it was resolved over 30 days ago";
        ErasureNotFound = "ERASURE_NOT_FOUND": NotFound, No,
            "the user was never [erased](../operate/erase-user.md), or only before cluster version 2";
        NotScheduled = "NOT_SCHEDULED": NotFound, No,
            "no message with this id is scheduled";
        UserNotAContact = "USER_NOT_A_CONTACT": NotFound, No,
            "the user is not in the caller's contact list";
        UserNotAMember = "USER_NOT_A_MEMBER": NotFound, No,
            "the user whose role or mute should change is not in the group";

        ConversationExists = "CONVERSATION_EXISTS": AlreadyExists, No,
            "the id is taken by another request";
        AlreadyApplied = "ALREADY_APPLIED": AlreadyExists, No,
            "another attempt with this [idempotency key](../sdks/protocol/idempotency.md) has taken \
             effect, and its response is no longer known";

        NotAGroup = "NOT_A_GROUP": FailedPrecondition, No,
            "the call does not apply to this kind of conversation: for example, a direct \
             conversation has no members to change; the messages of a room have no threads, nor have \
             those of a conversation or an app that has turned threads off";
        MessageDeleted = "MESSAGE_DELETED": FailedPrecondition, No,
            "a deleted message cannot be edited, pinned or reacted to";
        ChangeWindowExpired = "CHANGE_WINDOW_EXPIRED": FailedPrecondition, No,
            "the caller's own message is too old to edit or delete";
        RecipientBlocked = "RECIPIENT_BLOCKED": FailedPrecondition,
            Once("the caller has unblocked them"),
            "the caller has blocked the recipient";
        SlowMode = "SLOW_MODE": FailedPrecondition, Once("`until_ms` has passed"),
            "the caller's last message in a group with [slow mode](../chat/groups.md#slow-mode) is \
             too recent (`until_ms`)";
        RetryTooOld = "RETRY_TOO_OLD": FailedPrecondition, No,
            "the message was first sent so long ago that the cluster may no longer recognise it \
             ([retries](../chat/sending.md)): look for it in the conversation";
        IdempotencyKeyExpired = "IDEMPOTENCY_KEY_EXPIRED": FailedPrecondition, No,
            "the time of the [idempotency key](../sdks/protocol/idempotency.md) is over 10 minutes \
             before or after the cluster's (`server_time_ms`)";
        AlreadyRejected = "ALREADY_REJECTED": FailedPrecondition, No,
            "another attempt with this [idempotency key](../sdks/protocol/idempotency.md) was \
             rejected";
        AlreadySending = "ALREADY_SENDING": FailedPrecondition, No,
            "the scheduled message is being sent: delete it afterwards";
        ImportOutOfOrder = "IMPORT_OUT_OF_ORDER": FailedPrecondition, No,
            "an import does not continue at the conversation's end (`next`)";
        ConversationNotEmpty = "CONVERSATION_NOT_EMPTY": FailedPrecondition, No,
            "users have written in the conversation before the import";
        AssignedToAnotherAgent = "ASSIGNED_TO_ANOTHER_AGENT": FailedPrecondition, No,
            "the conversation is assigned to another agent (`agent_id`): that agent or an admin \
             reassigns it";
        SupportConversationOpen = "SUPPORT_CONVERSATION_OPEN": FailedPrecondition,
            Once("it is closed"),
            "the conversation is not closed yet";
        OwnerRequired = "OWNER_REQUIRED": FailedPrecondition, No,
            "a group needs an owner: make another member the owner first";
        MediaNotFound = "MEDIA_NOT_FOUND": FailedPrecondition, Once("it is uploaded"),
            "a message refers to an upload that does not exist, or was deleted (`url`)";
        MediaNotConfigured = "MEDIA_NOT_CONFIGURED": FailedPrecondition, No,
            "the cluster has no object store for [files](../chat/files.md)";
        SearchNotConfigured = "SEARCH_NOT_CONFIGURED": FailedPrecondition, No,
            "the cluster has no full-text search";
        AttributeNotDeclared = "ATTRIBUTE_NOT_DECLARED": FailedPrecondition, No,
            "a search filters or sorts by an attribute that the cluster does not \
             [declare](../chat/attributes.md) (`attribute`)";
        AttributeNotIndexed = "ATTRIBUTE_NOT_INDEXED": FailedPrecondition,
            Once("the nodes have indexed the old messages"),
            "a search filters or sorts by an attribute whose \
             [declaration](../chat/attributes.md) is new or has changed (`attribute`)";
        PushNotConfigured = "PUSH_NOT_CONFIGURED": FailedPrecondition, No,
            "the cluster sends no notifications, or has no [key](../operate/push.md) for this \
             transport and app";
        WebhookNotConfigured = "WEBHOOK_NOT_CONFIGURED": FailedPrecondition, No,
            "the cluster has no [webhook](../backend/webhooks.md)";
        SegmentLost = "SEGMENT_LOST": FailedPrecondition,
            Once("the operator has repaired or abandoned the segment"),
            "the [cold tier](../operate/cold-tier.md) has lost a file with these old messages. \
             Other messages are available (`segment`)";
        ErasureRunning = "ERASURE_RUNNING": FailedPrecondition,
            Once("`GetErasure` or `GetTenant` no longer shows the state `RUNNING`"),
            "the [erasure](../operate/erase-user.md) of the user or the tenant still deletes their data";
        UpgradeNotFinalized = "UPGRADE_NOT_FINALIZED": FailedPrecondition,
            Once("the upgrade is finalized"),
            "the cluster's version does not support this yet, because nodes of the previous \
             release may still be in the cluster";
        HistoryChanged = "HISTORY_CHANGED": FailedPrecondition, No,
            "the call's `carillon-history-generation` is not the cluster's [history \
             generation](../sdks/protocol/history-generation.md), so its `seq` may name another \
             message";
        HelloExpected = "HELLO_EXPECTED": FailedPrecondition, No,
            "the first frame is no hello; the stream ends";
        HelloRepeated = "HELLO_REPEATED": FailedPrecondition, No,
            "there is a second hello; the stream ends";

        CursorBeyondHead = "CURSOR_BEYOND_HEAD": OutOfRange, No,
            "a cursor beyond the inbox's end: it belongs to another user or cluster, so start at 0 \
             (`cursor`, `inbox_head`)";
        SeqBeyondEnd = "SEQ_BEYOND_END": OutOfRange, No,
            "a read position beyond the conversation's end (`end`)";

        QuotaReached = "QUOTA_REACHED": ResourceExhausted, No,
            "something is full: with this request, a message, a conversation, a user or a tenant would \
             exceed a [limit](limits.md) (`limit`, `max`); a daily budget is whole again at \
             `until_ms`";
        RateLimited = "RATE_LIMITED": ResourceExhausted, After(100),
            "too much at once: a [limit](limits.md) of messages or calls in a second, or of open \
             streams or waiting requests; or a node's disk is almost full (`limit`, `max`)";

        Timeout = "TIMEOUT": DeadlineExceeded, After(100),
            "the shard did not respond in time; the request may still succeed (`shard`)";
        HelloTimeout = "HELLO_TIMEOUT": DeadlineExceeded, After(100),
            "no hello within 10 s";

        NotSupported = "NOT_SUPPORTED": Unimplemented, No,
            "the node does not have this call, for example because its release is older than the \
             client, or does not accept the compression";

        Draining = "DRAINING": Unavailable, After(0),
            "this node stops: use another one";
        Standby = "STANDBY": Unavailable, After(5_000),
            "this cluster is a [standby](../operate/standby.md) or demoted, so it accepts no \
             writes and no streams; or the standby lacks the data for this read; or another \
             cluster has replaced this one";
        Overloaded = "OVERLOADED": Unavailable, After(2_000),
            "this node is overloaded and rejects new streams, or reads, too: use another one. \
             If it rejects a stream with `spread_ms`, first \
             [wait](../sdks/protocol/sync.md#wait-when-a-node-turns-you-away) for a random time up to that. \
             Sends, read positions and open streams continue (`spread_ms`)";
        NoLeader = "NO_LEADER": Unavailable, After(1_000),
            "the shard has no leader that responds; this call had no effect (`shard`)";
        FiltersUnavailable = "FILTERS_UNAVAILABLE": Unavailable, After(1_000),
            "the node has not yet loaded the [filters](../backend/filters.md#backups-and-standbys), \
             for example after a restore";
        TokenKeyPending = "TOKEN_KEY_PENDING": Unavailable, After(1_000),
            "the token's key may be new, and the node has not fetched it from the \
             [identity provider](../backend/identity-providers.md) yet";
        ReviewUnavailable = "REVIEW_UNAVAILABLE": Unavailable, After(1_000),
            "the application backend did not respond to the review of the message";
        ReviewFailed = "REVIEW_FAILED": Unavailable, After(1_000),
            "the application backend works, but has failed on this or earlier messages of the \
             caller, or still reviews them";
        MediaUnavailable = "MEDIA_UNAVAILABLE": Unavailable, After(1_000),
            "the object store for files does not respond";
        ColdTierUnavailable = "COLD_TIER_UNAVAILABLE": Unavailable, After(5_000),
            "the object store with old messages does not respond. Newer messages are available";
        RoutingChanged = "ROUTING_CHANGED": Unavailable, After(100),
            "the conversation or user moved to another shard during the call, until the deadline";
        NotDeliveredYet = "NOT_DELIVERED_YET": Unavailable, After(100),
            "earlier messages must reach the user's inbox first: the user left and was added too \
             often, or acts on a message or conversation that is not in the inbox yet";

        Internal = "INTERNAL": Internal, After(5_000),
            "a bug, which other nodes may not have; the node's log has details";
    }

    /// The reasons that only `carillon.admin.v1` uses.
    ADMIN {
        InvalidStore = "INVALID_STORE": InvalidArgument, No,
            "an invalid object store";
        InvalidName = "INVALID_NAME": InvalidArgument, No,
            "an invalid name of a backup";
        InvalidNodeState = "INVALID_NODE_STATE": InvalidArgument, No,
            "an unknown node state";
        SettingOutOfRange = "SETTING_OUT_OF_RANGE": InvalidArgument, No,
            "the text names the cluster setting and its range";
        InvalidRule = "INVALID_RULE": InvalidArgument, No,
            "a placement rule is invalid, names a node that is unknown or leaving, or contradicts \
             another rule";
        ConfirmationRequired = "CONFIRMATION_REQUIRED": InvalidArgument, No,
            "the shard's name was not repeated as confirmation";

        ShardNotFound = "SHARD_NOT_FOUND": NotFound, No,
            "no such shard (`shard_id`)";
        NodeNotFound = "NODE_NOT_FOUND": NotFound, No,
            "no such node (`node_id`)";
        BackupNotFound = "BACKUP_NOT_FOUND": NotFound, No,
            "no such backup";
        ReplicaNotFound = "REPLICA_NOT_FOUND": NotFound, No,
            "the node has no replica of the shard (`node_id`)";

        ColdTierNotConfigured = "COLD_TIER_NOT_CONFIGURED": FailedPrecondition, No,
            "the cluster has no cold tier";
        BackupExists = "BACKUP_EXISTS": FailedPrecondition, No,
            "a completed backup has this name";
        TargetNotReady = "TARGET_NOT_READY": FailedPrecondition, No,
            "the node has no caught-up replica (`shard_id`, `node_id`)";
        DrainUnsafe = "DRAIN_UNSAFE": FailedPrecondition, No,
            "to drain the node or mark it lost would break the guarantees that the text names";
        NodeInUse = "NODE_IN_USE": FailedPrecondition, No,
            "the node is not drained, or still has replicas";
        SplitNotPossible = "SPLIT_NOT_POSSIBLE": FailedPrecondition, No,
            "the shard is being moved or split, or does not have the slot";
        MergeNotPossible = "MERGE_NOT_POSSIBLE": FailedPrecondition, No,
            "the shard has no right neighbour, one of the two is being changed, or a rule keeps \
             them apart; when cancelling: it is too late";
        MoveNotPossible = "MOVE_NOT_POSSIBLE": FailedPrecondition, No,
            "the shard or a node cannot take part in the move, or the cluster would undo it; when \
             cancelling: it is too late";
        PlacementNotPossible = "PLACEMENT_NOT_POSSIBLE": FailedPrecondition, No,
            "the nodes cannot hold the replicas of a higher replication factor";
        SettingManaged = "SETTING_MANAGED": FailedPrecondition, No,
            "the manager that the text names owns the cluster setting or the placement rule";
        RecoveryNotPossible = "RECOVERY_NOT_POSSIBLE": FailedPrecondition, No,
            "the shard cannot be recovered now; the text has the reason";
        UpgradeBlocked = "UPGRADE_BLOCKED": FailedPrecondition, No,
            "the nodes that the text names do not respond, or do not support the next version";
        StoreContested = "STORE_CONTESTED": FailedPrecondition, No,
            "a copy of the cluster may use the object store, so nothing is deleted there; the text says until when";
        RejectedByNode = "REJECTED_BY_NODE": FailedPrecondition, No,
            "another node rejected the request (`node_id`)";
        NodeLost = "NODE_UNREACHABLE": FailedPrecondition, No,
            "the node is lost, or its address is invalid (`node_id`)";
        PreconditionFailed = "PRECONDITION_FAILED": FailedPrecondition, No,
            "any other reason, which the text has";

        BackupInterrupted = "BACKUP_INTERRUPTED": Unavailable, After(1_000),
            "a node or the object store failed; call again with the same name";
        StillWrites = "STILL_WRITES": Unavailable, After(1_000),
            "the user to erase still sends messages; erase the user again";
        NodeUnreachable = "NODE_UNREACHABLE": Unavailable, After(1_000),
            "another node did not respond (`node_id`)";

        NodeFailed = "NODE_FAILED": Internal, No,
            "another node failed to answer (`node_id`)";
    }
}

impl Reason {
    /// The reason in `ErrorInfo`, for example `NOT_SENDER`.
    pub const fn name(self) -> &'static str {
        self.row().0
    }

    /// The gRPC code of errors with this reason.
    pub const fn code(self) -> Code {
        self.row().1
    }

    /// Whether a retry can succeed.
    pub const fn retry(self) -> Retry {
        self.row().2
    }

    /// When the error happens, in Markdown.
    pub const fn when(self) -> &'static str {
        self.row().3
    }

    /// The reason of a received error. `None` if this version does not know it.
    /// It needs the code, too, because two reasons share the name `NODE_UNREACHABLE`.
    pub fn parse(code: Code, name: &str) -> Option<Self> {
        let mut all = Self::CLIENT.iter().chain(Self::ADMIN).copied();
        all.find(|reason| reason.code() == code && reason.name() == name)
    }
}

/// The name of a gRPC code, for example `NOT_FOUND`.
pub const fn code_name(code: Code) -> &'static str {
    match code {
        Code::Ok => "OK",
        Code::Cancelled => "CANCELLED",
        Code::Unknown => "UNKNOWN",
        Code::InvalidArgument => "INVALID_ARGUMENT",
        Code::DeadlineExceeded => "DEADLINE_EXCEEDED",
        Code::NotFound => "NOT_FOUND",
        Code::AlreadyExists => "ALREADY_EXISTS",
        Code::PermissionDenied => "PERMISSION_DENIED",
        Code::ResourceExhausted => "RESOURCE_EXHAUSTED",
        Code::FailedPrecondition => "FAILED_PRECONDITION",
        Code::Aborted => "ABORTED",
        Code::OutOfRange => "OUT_OF_RANGE",
        Code::Unimplemented => "UNIMPLEMENTED",
        Code::Internal => "INTERNAL",
        Code::Unavailable => "UNAVAILABLE",
        Code::DataLoss => "DATA_LOSS",
        Code::Unauthenticated => "UNAUTHENTICATED",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn received_reasons_are_parsed() {
        for reason in Reason::CLIENT.iter().chain(Reason::ADMIN).copied() {
            let parsed = Reason::parse(reason.code(), reason.name());
            assert_eq!(parsed, Some(reason));
        }
        assert_eq!(Reason::parse(Code::NotFound, "NEW"), None);
    }
}
