# The table "Repair gaps" of docs/sdks/protocol/sync.md, and what a device misses while it is away. The
# complaint: messages are missing or misplaced after a gap.

reconnect:
  about: A device reads what it missed after each reconnect.
  steps:
    - start
    - open
    - say: one
    - timeline: [one]
    - network: offline
    - status: offline
    - say: m1..m20
    - say: {user: carol, conversation: carol, text: hello, mentions: [alice]}
    - network: online
    - say: last
    - timeline: [one, m1..m20, last]
    - list: {rows: [{id: bob, unread: 22}, {id: carol, unread: 1, mentions: 1}], unread_total: 23}

slow_consumer:
  about: A device that reads too slowly gets `resync`, and reads the missing entries.
  steps:
    - start
    - open
    - say: one
    - timeline: [one]
    - status: online
    - network: stall_responses
    - say: {text: m1..m45, padding_bytes: 60000}
    - delivered: [{unread: 46}]
    - counted: {metric: resyncs, label: slow_consumer}
    - network: online
    - say: last
    - timeline: [one, m1..m45, last]
    - list: [{preview: last, unread: 47}]

resync_after_gap:
  about: A device reads the entries that a `resync` with `GAP` names.
  steps:
    - start
    - say: one
    - list: [{preview: one}]
    - status: online
    - fault: resync_pushes
    # No timeline is open, because it would read the messages, too.
    - say: two
    - list: [{preview: two, unread: 2}]
    - say: three
    - list: [{preview: three, unread: 3}]
    - fault_happened

entry_beyond_the_next:
  about: A device notices a skipped entry by the next one. It ignores a frame that it does not know.
  steps:
    - start
    - open
    - say: one
    - timeline: [one]
    - status: online
    - fault: lose_pushes
    - say: {user: carol, conversation: carol, text: hello}
    - fault_happened
    - say: two
    - timeline: [one, two]
    - list: [{id: bob, unread: 2}, {id: carol, preview: hello, unread: 1}]

live_message_before_its_entry:
  about: An open timeline shows a live message, and the user reads it, before the inbox has brought it.
  steps:
    - say: one
    - start
    - open
    - timeline: [one]
    # Two changes in a row show that the watch has begun.
    - AddReaction: {seq: one, reaction: 👍}
    - timeline: [{text: one, reactions: [{reaction: 👍, count: 1, own: false}]}]
    - DeleteReaction: {seq: one, reaction: 👍}
    - timeline: [{text: one, reactions: []}]
    - fault: hide_inbox
    - say: two
    - timeline: [one, two]
    - mark_read
    - delivered: [{unread: 0}]
    - fault_happened
    - say: three
    - timeline: [one, two, three]
    - list: [{preview: three, unread: 1}]

heartbeat_beyond_the_last:
  about: A device notices a skipped entry by the inbox head of a heartbeat.
  cluster: secured
  steps:
    - start
    - say: one
    - list: [{preview: one}]
    - status: online
    - fault: lose_pushes
    - say: two
    - fault_happened
    - list: [{preview: two, unread: 2}]

far_behind:
  about: A device that is too far behind skips its inbox, and never shows both sides of the gap.
  steps:
    - say: [one, two]
    - start: {limits: {sync_entries_max: 20}}
    - open
    - timeline: [one, two]
    - kill
    - say: m1..m70
    - EditMessage: {seq: one, content: {text: first}}
    - delivered: [{unread: 72}]
    - start: {limits: {sync_entries_max: 20}}
    - list: [{preview: m70, unread: 72}]
    - open
    - timeline: {ends_with: [m21..m70]}
    - load_older
    - timeline: [first, two, m1..m70]

far_behind_with_open_timeline:
  about: An open timeline follows a skipped inbox, and keeps the unsent message.
  steps:
    - say: one
    - start: {limits: {sync_entries_max: 20}}
    - open
    - timeline: [one]
    - network: offline
    - status: offline
    - send: mine
    - say: m1..m70
    - delivered: [{unread: 71}]
    - network: online
    - timeline: {ends_with: [m30..m70, mine], has_newer: false}
    - list: [{preview: mine, unread: 71}]

expired_inbox:
  about: A device whose inbox entries have expired loses neither messages nor its outbox.
  steps:
    - say: one
    - say: {user: carol, conversation: carol, text: hello}
    - start
    - open: carol
    - timeline: {conversation: carol, items: [hello]}
    - list: [carol, bob]
    - network: offline
    - send: {conversation: carol, text: mine}
    - kill
    - EditMessage: {user: carol, conversation_id: carol, seq: hello, content: {text: hi}}
    - say: m1..m270
    - inbox_expired
    - network: online
    - start
    - list: [{id: carol, preview: mine, unread: 1}, {id: bob, preview: m270, unread: 271}]
    - open: carol
    - timeline: {conversation: carol, items: [hi, mine]}
    - open: bob
    - timeline: {ends_with: [m221..m270], has_older: true}

changes_missed_with_open_timeline:
  about: An open timeline gets the edits, deletions and reactions that it missed offline.
  steps:
    - say: [one, two, three]
    - AddReaction: {seq: one, reaction: 🎉}
    - start
    - open
    - timeline: [{text: one, reactions: [{reaction: 🎉, count: 1, own: false}]}, two, three]
    - network: offline
    - DeleteReaction: {seq: one, reaction: 🎉}
    - AddReaction: {seq: one, reaction: 👍}
    - DeleteMessage: {seq: two}
    - EditMessage: {seq: three, content: {text: third}}
    - network: online
    - timeline:
        - {text: one, reactions: [{reaction: 👍, count: 1, own: false}]}
        - (deleted)
        - {text: third, edited: true}
    - list: [{preview: third, unread: 2}]

changes_missed_with_closed_timeline:
  about: A stored timeline gets the reactions, which are in no inbox, when it opens again.
  steps:
    - say: [one, two]
    - start
    - open
    - timeline: [one, two]
    - close
    - AddReaction: {seq: one, reaction: 👍}
    - EditMessage: {seq: two, content: {text: second}}
    - say: three
    - list: [{preview: three}]
    - open
    - timeline: [{text: one, reactions: [{reaction: 👍, count: 1, own: false}]}, second, three]

hidden_messages:
  about: Messages that the user hides on another device disappear, also if this one was offline.
  steps:
    - say: m1..m6
    - start
    - open
    - timeline: [m1..m6]
    - list: [{unread: 6}]
    - HideMessages: {user: alice, seqs: [m4]}
    - timeline: [m1..m3, m5, m6]
    - network: offline
    - HideMessages: {user: alice, seqs: [m6]}
    - HideMessages: {user: alice, through_seq: m2}
    - EditMessage: {seq: m4, content: {text: still hidden}}
    - network: online
    - timeline: [m3, m5]
    - list: [{preview: m5, unread: 2}]

expiring_messages:
  about: An expired message loses its text, in the timeline and in the preview.
  steps:
    - start
    - open
    - say: stays
    - timeline: [stays]
    - say: {text: expires, expiry_seconds: 2}
    - timeline: [stays, (deleted)]
    - list: [{preview: "", unread: 1}]
