# The kinds of conversations. bob creates them.

added_and_renamed:
  about: A group appears when the user is added, and follows a new name.
  conversation: team
  steps:
    - start
    - status: online
    - CreateConversation: {name: Team, member_ids: [carol]}
    - say: before
    - AddMembers: {member_ids: [alice]}
    - list: [{title: Team, preview: "", unread: 0}]
    - open
    - say: {text: welcome, mentions: [alice]}
    - UpdateConversation: {update: {name: Crew}}
    - timeline: {ends_with: [welcome, (system)]}
    - list: [{title: Crew, preview: welcome, unread: 1, mentions: 1}]

removed:
  about: A removed member's message is rejected, and later messages do not arrive.
  conversation: team
  steps:
    - CreateConversation: {name: Team, member_ids: [alice, carol]}
    - say: one
    - start
    - open
    - timeline: [(system), one]
    - network: offline
    - send: late
    - RemoveMembers: {member_ids: [alice]}
    - say: secret
    - network: online
    - timeline: {ends_with: [{text: late, delivery: rejected, reason: CONVERSATION_NOT_FOUND}]}
    - say: {conversation: bob, text: direct}
    - list: {starts_with: [{id: bob, preview: direct}]}

large_group:
  about: The messages of a large group, which are in no inbox, arrive live and after a break.
  conversation: crowd
  steps:
    - CreateConversation: {member_ids: [alice, carol, dave], update: {large_group_threshold: 2}}
    - start
    - status: online
    - say: one
    - list: [{preview: one, unread: 1}]
    - open
    - timeline: {ends_with: [one]}
    - send: two
    - timeline: {ends_with: [one, two]}
    - network: offline
    - say: m1..m5
    - EditMessage: {seq: one, content: {text: first}}
    - network: online
    - timeline: {ends_with: [first, two, m1..m5]}
    - list: {rows: [{preview: m5, unread: 6}], unread_total: 6}
    - mark_read
    - say: last
    - list: {rows: [{preview: last, unread: 1}], unread_total: 1}

large_group_lost_acknowledgement:
  about: A message to a large group is not doubled, although no inbox entry confirms it.
  conversation: crowd
  steps:
    - CreateConversation: {member_ids: [alice, carol, dave], update: {large_group_threshold: 2}}
    - start
    - open
    - send: one
    - timeline: {ends_with: [one]}
    - network: lose_responses
    - send: two
    - stored: [one, two]
    - say: three
    - network: online
    - timeline: {ends_with: [one, two, three]}

becomes_large:
  about: No message is missed when a group becomes large and small again.
  conversation: team
  steps:
    - CreateConversation: {member_ids: [alice, carol, dave]}
    - start
    - open
    - say: one
    - timeline: [(system), one]
    - UpdateConversation: {update: {large_group_threshold: 2}}
    - say: two
    - timeline: {includes: [one, two]}
    - network: offline
    - say: three
    - UpdateConversation: {update: {large_group_threshold: 500}}
    - say: four
    - network: online
    - timeline: {includes: [one, two, three, four]}
    - list: [{preview: four, unread: 4}]

channel:
  about: A channel shows its posts and no joins, and rejects the message of a reader.
  conversation: news
  steps:
    - CreateConversation: {name: News, kind: CONVERSATION_KIND_CHANNEL}
    - say: one
    - start
    - status: online
    - JoinConversation: {user: alice}
    - list: [{title: News}]
    - open
    - JoinConversation: {user: carol}
    - say: two
    - AddReaction: {user: carol, seq: two, reaction: 👍}
    - send: mine
    - timeline:
        - (system)
        - one
        - {text: two, reactions: [{reaction: 👍, count: 1, own: false}]}
        - {text: mine, delivery: rejected, reason: INSUFFICIENT_ROLE}
    - list: [{preview: two}]

room:
  about: An open room is live, also after a reconnect, and is not in the list.
  conversation: lobby
  steps:
    - CreateConversation: {kind: CONVERSATION_KIND_ROOM}
    - say: one
    - start
    - open
    - timeline: {ends_with: [one]}
    - send: two
    - timeline: {ends_with: [one, two]}
    - network: offline
    - say: three
    - network: online
    - timeline: {ends_with: [one, two, three]}
    - say: four
    - timeline: {ends_with: [one, two, three, four]}
    - list: {rows: [], unread_total: 0}
