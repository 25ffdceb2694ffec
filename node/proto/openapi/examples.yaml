# The examples of the OpenAPI description. Each call needs one.
#
# A new node accepts them in this order: tests/compatibility/test_openapi_requests.py sends them.
# `user` is the caller, by default alice. `name` tells the examples of one call apart. `returns` has
# the values that later examples use, by their path in the response; a node returns other ones.

- GetServerInfo: {}

# Users
- UpdateUsers:
    users:
      - user_id: alice
        update: {name: Alice, attributes: {department: sales}}
        tags: {tags: [staff]}
        locked_fields: {fields: [attributes.department]}
- GetUsers: {user_ids: [alice, bob]}
- SearchUsers: {query: ali}
- UpdateProfile: {update: {name: Bob, status: {text: In a meeting}}}
  user: bob
- GetProfiles: {user_ids: [bob]}
- GetPresence: {user_ids: [bob]}
- UpdateSettings:
    update:
      notifications: {level: NOTIFICATION_LEVEL_MENTIONS}
      quiet_hours: {from_minute: 1320, to_minute: 420}
      time_zone: Europe/Berlin
- GetSettings: {}

# Contacts
- AddContact: {user_id: bob, message: We met at the fair.}
- AddContact: {user_id: alice}
  user: bob
  name: accept
- UpdateContact: {user_id: bob, nickname: Bobby, tags: {tags: [work]}}
- ListContacts: {filter: CONTACT_FILTER_ALL}
- DeleteContact: {user_id: bob}
- BlockUser: {user_id: mallory}
- UnblockUser: {user_id: mallory}

# Groups
- CreateConversation:
    conversation_id: team
    name: The team
    member_ids: [bob, carol]
    request_id: r-1
    update: {join_rule: JOIN_RULE_ON_REQUEST}
- GetConversation: {conversation_id: team}
- SearchGroups: {query: team}

# Messages
- SendMessage: {conversation_id: team, client_message_id: m-1, content: {text: "Lunch at noon?"}}
- SendPartialMessage:
    {conversation_id: team, partial: {client_message_id: a-1, text: "The menu has", status: Searching}}
- CreateUpload: {mime_type: image/png, size_bytes: 48213}
  returns: {url: "media:0192f3a47c5e4b1d8a6f2e9c3b7d5a10"}
- GetMediaUrls: {urls: ["media:0192f3a47c5e4b1d8a6f2e9c3b7d5a10"]}
- SendMessage:
    conversation_id: "@bob"
    client_message_id: m-2
    expiry: {after_seconds: 86400}
    content:
      text: Look at this
      styles: [{length: 4, emphasis: EMPHASIS_BOLD}, {start: 8, length: 4, link_url: "https://example.com"}]
      attachments:
        - image: {media: {url: "https://example.com/a.png", mime_type: image/png}, width: 800, height: 600}
        - file: {media: {url: "https://example.com/menu.pdf", name: menu.pdf}}
        - audio: {media: {url: "https://example.com/a.ogg"}, duration_ms: 4000}
        - video: {media: {url: "https://example.com/a.mp4"}, duration_ms: 9000}
        - {fallback: A link, link: {url: "https://example.com", title: Example}}
        - {fallback: A sticker, sticker: {pack_id: cats, sticker_id: wave}}
        - {fallback: Berlin, location: {latitude: 52.52, longitude: 13.4}}
        - {fallback: Carol, contact: {user_id: carol}}
        - {fallback: A poll, custom: {type: acme.poll, data: e30=}}
        - {fallback: An encrypted message, encrypted: {scheme: mls, data: c2VjcmV0}}
        - {fallback: A forwarded message, forwarded: {messages: [{sender_id: carol, content: {text: Hello}}]}}
  name: attachments
- EditMessage: {conversation_id: team, seq: 2, content: {text: "Lunch at one?"}}
- ListEdits: {conversation_id: team, seq: 2}
- AddReaction: {conversation_id: team, seq: 2, reaction: 👍}
- ListReactions: {conversation_id: team, seq: 2, reaction: 👍}
- DeleteReaction: {conversation_id: team, seq: 2, reaction: 👍}
- PinMessage: {conversation_id: team, seq: 2}
- ListPins: {conversation_id: team}
- UnpinMessage: {conversation_id: team, seq: 2}
- ListMessages: {conversation_id: team, page_size: 20}
- ListMessages: {conversation_id: team, seqs: {seqs: [1, 2]}}
  name: seqs
- ScheduleMessage:
    {conversation_id: team, client_message_id: m-3, content: {text: Good morning}, send_at_ms: 1798790400000}
- ListScheduledMessages: {}
- CancelScheduledMessage: {client_message_id: m-3}

# The inbox and the list of conversations
- Sync: {inbox_cursor: 0, page_size: 100}
- ListConversations: {page_size: 20}
- MarkRead: {conversation_id: team, read_seq: 2}
- ListReceipts: {conversation_id: team, seq: 2}
- UpdateConversationState: {conversation_id: team, pinned: true, draft: {text: See you}}

# Feeds
- Follow: {user_id: bob}
- SendMessage: {conversation_id: "posts:bob", client_message_id: p-1, content: {text: Back from the fair}}
  user: bob
  name: post
- ListFeed: {page_size: 20}
- GetAuthor: {user_id: bob}
- ListFollowing: {page_size: 20}
- Unfollow: {user_id: bob}
- AddFollowers: {user_ids: [carol]}
- ListFollowers: {page_size: 20}
- RemoveFollowers: {user_ids: [carol]}

# Search
- Search: {query: "lunch from:alice", order: SEARCH_ORDER_NEWEST}
- Search:
    filter: {all_of: {filters: [{sender_id: alice}, {attribute: {name: price, range: {gte: "10", lt: "20"}}}]}}
    order: SEARCH_ORDER_ATTRIBUTE_ASCENDING
    order_attribute: price
  name: filter
- SearchProfiles: {query: bob}
- SearchPublicGroups: {query: news}
- SearchMessages: {query: lunch, conversation_id: team}
- SearchConversations: {query: tea}

# Members
- UpdateConversation: {conversation_id: team, update: {announcement: Lunch is at one.}}
- AddMembers: {conversation_id: team, member_ids: [dave, erin]}
- UpdateMember: {conversation_id: team, member_id: bob, role: MEMBER_ROLE_ADMIN}
- ListMembers: {conversation_id: team}
- InspectUser: {user_id: bob}
- InspectConversation: {conversation_id: team}
- ExplainDelivery: {conversation_id: team, user_id: bob, seq: 2}
- ListInvitations: {conversation_id: team}
- RemoveMembers: {conversation_id: team, member_ids: [dave]}
- JoinConversation: {conversation_id: team, message: I am new in sales.}
  user: frank
- ListJoinRequests: {conversation_id: team}
- ListBans: {conversation_id: team}
- RejectJoinRequests: {conversation_id: team, user_ids: [frank]}
- CreateInviteCode: {conversation_id: team}
- DeleteInviteCode: {conversation_id: team}

# Customer support
- CreateConversation: {conversation_id: help, kind: CONVERSATION_KIND_SUPPORT_TEAM, request_id: r-2}
  name: support_team
- SendMessage: {conversation_id: "support:help,carol", client_message_id: m-4, content: {text: My order is late.}}
  user: carol
  name: support
- ListSupportConversations: {team_id: help}
- AssignSupportConversation: {conversation_id: "support:help,carol", agent_id: alice}
- CloseSupportConversation: {conversation_id: "support:help,carol"}
- RateSupportConversation: {conversation_id: "support:help,carol", rating: 5, comment: Thank you!}
  user: carol

# Devices and notifications
- SetPushTarget:
    device_id: laptop
    web_push_url: https://push.example.com/send/f3a47c5e
    public_key: BCVxsr7N/eNgVRqvHtD0zTZsEc6+VV+JvLexhqUzORcxaOzi6+AYWXvTBHm4bjyPjs7Vd8pZGH6SRpkNtoIAiw4=
    auth_secret: BTBZMqHH6r4Tts7J/aSIgg==
  user: grace
- ListDevices: {}
  user: grace
- DeleteDevice: {device_id: laptop}
  user: grace
- SendNotification: {user_ids: [bob], notification_id: order-7, title: Your order has shipped}
- TestPushTargets: {user_id: bob}

# Imports and webhooks
- ImportMessages:
    conversation_id: direct:carol,dave
    first_seq: 1
    messages: [{sender_id: carol, client_message_id: old-1, content: {text: Hello}, sent_at_ms: 1700000000000}]
- ImportAnnotations:
    conversation_id: direct:carol,dave
    annotations: [{seq: 1, user_id: dave, reaction: 👍, added_at_ms: 1700000060000}]
- ListDeadLetters: {page_size: 20}
- DeleteDeadLetters: {ids: [message_created/team/1207]}
- RetryDeadLetters: {ids: [message_created/team/1208]}
- TestWebhook: {}
- ListRecentErrors: {user_id: bob, kind: SEND}
- CheckToken: {token: eyJhbGciOiJFZERTQSJ9.eyJzdWIiOiJib2IifQ.c2lnbmF0dXJl}

# Moderation
- CreateReport:
    request_id: r-3
    conversation_id: team
    user_id: alice
    seqs: [2]
    reason: REPORT_REASON_SPAM
    unverified_texts: [{seq: 2, text: "Lunch at one?"}]
  user: carol
- ListReports: {page_size: 20}
  returns: {reports.0.report_id: 1207-264905529753600000}
- ReadMessages: {conversation_id: team, around_seq: 2, reason: A report of spam}
- ResolveReport: {report_id: 1207-264905529753600000, decision: REPORT_DECISION_DISMISSED, moderator: Heidi}
- UpdateFilters: {filters: [{word: jackpot, action: MASK}, {domain: spam.example.com, action: REJECT}]}
- GetFilters: {}
- TestFilters: {text: Win the jackpot}
- ModerateGroup: {conversation_id: team, mute: {member_id: erin, mute_seconds: 3600}}
- ModerateGroup: {conversation_id: team, remove: {member_id: erin}}
  name: remove
- ReadMedia: {urls: ["media:0192f3a47c5e4b1d8a6f2e9c3b7d5a10"]}
- DeleteMedia: {urls: ["media:0192f3a47c5e4b1d8a6f2e9c3b7d5a10"]}
- BanUser: {user_id: mallory, seconds: 86400, reason: Spam}
- ReactivateUser: {user_id: mallory}
- SignOutUser: {user_id: mallory}
- RevokeTokens: {user_id: mallory}

# Deletions
- HideMessages: {conversation_id: team, seqs: [2]}
- DeleteMessage: {conversation_id: team, seq: 2}
- HideConversation: {conversation_id: "@bob"}
- DeleteMessages: {conversation_id: team, seqs: [2], reason: Spam}
- DeleteConversation: {conversation_id: team}
- DeleteUser: {user_id: mallory}
- EraseUser: {user_id: mallory}
- GetErasure: {user_id: mallory}

# Tenants. The test sends these to a node with a separator.
- UpdateTenant: {tenant: acme, budgets: {streams_max: 1000, sends_per_s: 100}, retention_days: 90}
- ListTenants: {}
- GetTenant: {tenant: acme, with_counts: true}
- ListTenantUsers: {tenant: acme}
- ListTenantConversations: {tenant: acme}
- EraseTenant: {tenant: acme}
