# A closed app: only server.ts begins conversations, chooses their members and sets a status.
export CARILLON_NODE__CLIENTS__RESERVED_KINDS='["direct", "posts", "group", "channel", "room", "support_team"]'
export CARILLON_NODE__CLIENTS__RESERVED_CALLS='["AddMembers", "RemoveMembers", "CreateInviteCode", "JoinConversation", "SearchProfiles", "UpdateProfile"]'
export CARILLON_NODE__CLIENTS__RESERVED_ATTRIBUTES='["status"]'
