# `team/plan` is the thread of the message `plan` in `team`.

unread_until_read:
  about: Replies stay unread when the parent is read or the root is deleted, and survive gaps of seq.
  conversation: team/plan
  steps:
    - CreateConversation: {conversation_id: team, name: Team, member_ids: [alice, carol]}
    - say: {user: alice, conversation: team, text: plan}
    - start
    - say: one
    - say: {conversation: team, text: aside}
    - list: [{id: team, unread: 1}, {title: Team, preview: one, unread: 1}]
    - MarkRead: {user: alice, conversation_id: team, read_seq: aside}
    - DeleteMessage: {user: alice, conversation_id: team, seq: plan}
    - list: {rows: [{id: team, unread: 0}, {unread: 1}], unread_total: 1}
    - open
    - timeline: [one]
    # Only carol's inbox gets this entry.
    - JoinConversation: {user: carol}
    - say: two
    - timeline: [one, two]
    - list: {unread_total: 2}
    - mark_read
    - list: {unread_total: 0}
    - EditMessage: {seq: two, content: {text: second}}
    - list: {starts_with: [{preview: second, unread: 0}], unread_total: 0}

watcher_and_member:
  about: Watched replies arrive live and never count. A mention counts until it is deleted.
  conversation: team
  steps:
    - CreateConversation: {member_ids: [alice]}
    - say: [plan, budget]
    - start
    - open
    - timeline: {ends_with: [plan, budget]}
    - mark_read
    - open: team/plan
    - say: {conversation: team/plan, text: one}
    - timeline: {conversation: team/plan, items: [one]}
    - say: {conversation: team/plan, text: two}
    - timeline: {conversation: team/plan, items: [one, two]}
    - mark_read: team/plan
    - timeline: {includes: [{text: plan, reply_count: 2}]}
    - list: {rows: [team], unread_total: 0}
    - say: {conversation: team/budget, text: ping, mentions: [alice]}
    - list: {rows: [{id: team/budget, unread: 1, mentions: 1}, team], unread_total: 1}
    - timeline: {includes: [{text: budget, reply_count: 1}]}
    - AddReaction: {conversation_id: team/budget, seq: ping, reaction: a}
    - DeleteMessage: {conversation_id: team/budget, seq: ping}
    - list: {rows: [{id: team/budget, unread: 0, mentions: 0}, team], unread_total: 0}
    # A reply makes alice a member.
    - send: {conversation: team/plan, text: three}
    - timeline: {conversation: team/plan, items: [one, two, three]}
    - say: {conversation: team/plan, text: four}
    - list: {starts_with: [{id: team/plan, preview: four, unread: 1}], unread_total: 1}
    - DeleteMessage: {seq: plan}
    - timeline: {ends_with: [{kind: deleted, reply_count: 4}, {text: budget, reply_count: 0}]}

leaves_and_returns:
  about: A user who loses the parent has no unread replies, also after a return.
  conversation: team
  steps:
    - CreateConversation: {member_ids: [alice]}
    - say: {user: alice, text: plan}
    - start
    - say: {conversation: team/plan, text: r1..r3}
    - list: {unread_total: 3}
    - RemoveMembers: {member_ids: [alice]}
    - AddMembers: {member_ids: [alice]}
    - say: {conversation: team/plan, text: late}
    - say: back
    - list: {rows: [{preview: back, unread: 1}], unread_total: 1}

comments_and_a_block:
  about: A comment reaches the author. A blocked user has no unread comments, and cannot comment.
  conversation: "posts:bob/photo"
  steps:
    - say: {conversation: "posts:bob", text: photo}
    - UpdateConversation:
        {conversation_id: "posts:bob", update: {reply_permission: GROUP_PERMISSION_EVERYONE}}
    - Follow: {user: alice, user_id: bob}
    - say: {user: carol, text: wow}
    - start
    - open
    - timeline: [wow]
    # A follower gets no comments of others.
    - list: {rows: [], unread_total: 0}
    - send: nice
    - start: tablet
    - list: {device: tablet, rows: [{preview: nice, unread: 2}]}
    - say: thanks
    - list: {rows: [{preview: thanks, unread: 1}], unread_total: 1}
    - BlockUser: {user_id: alice}
    - list: {rows: [], unread_total: 0}
    - send: again
    - timeline: {ends_with: [{text: again, delivery: rejected, reason: CONVERSATION_NOT_FOUND}]}

guest:
  about: A mention in a comment brings only that comment. The guest can read the others.
  conversation: "posts:bob/photo"
  steps:
    - say: {conversation: "posts:bob", text: photo}
    - start
    - say: {text: ping, mentions: [alice]}
    - say: aside
    - list: {rows: [{preview: ping, unread: 1, mentions: 1}], unread_total: 1}
    - open
    - timeline: [ping, aside]
    - mark_read
    - list: {rows: [{unread: 0, mentions: 0}], unread_total: 0}
