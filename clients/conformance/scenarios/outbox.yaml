# Each state of the outbox, over a restart. The complaint: messages that were written without a
# network are lost, failed or doubled.

queued_survives_a_kill:
  about: Messages written offline survive a kill, and are sent once and in order.
  steps:
    - say: one
    - start
    - open
    - timeline: [one]
    - network: offline
    - status: offline
    - send: [two, three, four]
    - kill
    - say: meanwhile
    - start
    - open
    - timeline:
        - one
        - {text: two, delivery: queued}
        - {text: three, delivery: queued}
        - {text: four, delivery: queued}
    - network: online
    - timeline: [one, meanwhile, two, three, four]

sending_survives_a_kill:
  about: A message whose acknowledgement was lost is not doubled after a kill.
  steps:
    - start
    - open
    - send: one
    - timeline: [one]
    - network: lose_responses
    - send: two
    - stored: [one, two]
    - timeline: [one, {text: two, delivery: [sending, queued]}]
    - kill
    - say: three
    - network: online
    - start
    - open
    - timeline: [one, two, three]

lost_acknowledgement:
  about: A message whose acknowledgement was lost is not doubled after a reconnect.
  steps:
    - start
    - open
    - send: one
    - timeline: [one]
    - network: lose_responses
    - say: two
    - send: three
    - stored: [one, two, three]
    - say: four
    - send: five
    - network: online
    - timeline: [one, two, three, four, five]

sent_survives_a_kill:
  about: A sent message keeps its id over a restart without a network, and is not sent again.
  steps:
    - start
    - open
    - send: [one, two]
    - timeline: [one, two]
    - list: [{preview: two}]
    - kill
    - network: offline
    - start
    - open
    - timeline: [one, two]
    - list: [{preview: two}]

rejected_survives_a_kill:
  about: A rejected message stays over a restart, blocks no later one, and can be retried or discarded.
  conversation: team
  steps:
    - CreateConversation: {member_ids: [alice]}
    - UpdateMember: {member_id: alice, mute_seconds: 600}
    - start
    - open
    - send: [one, two]
    - timeline:
        ends_with:
          - {text: one, delivery: rejected, reason: MUTED}
          - {text: two, delivery: rejected, reason: MUTED}
    - kill
    - UpdateMember: {member_id: alice, mute_seconds: 0}
    - start
    - open
    - send: three
    - timeline:
        ends_with:
          - three
          - {text: one, delivery: rejected, reason: MUTED}
          - {text: two, delivery: rejected, reason: MUTED}
    - retry: two
    - discard: one
    - timeline: {ends_with: [three, two]}
    - stored: [three, two]

preparing_survives_a_kill:
  about: A file that was not uploaded survives a kill, although its original is deleted.
  steps:
    - network: offline
    - start
    - open
    - send_file: {text: picture, mime_type: image/png}
    - send: after
    - timeline: [{text: picture, delivery: preparing}, {text: after, delivery: queued}]
    - kill
    - start
    - open
    - timeline: [{text: picture, delivery: preparing}, {text: after, delivery: queued}]
    - network: online
    - timeline: [{text: picture, attachments: [image], delivery: sent}, after]

broken_upload:
  about: A broken upload is repeated with the same URL, and later messages wait for it.
  steps:
    - start
    - open
    - fault: break_uploads
    - send_file: {text: report, mime_type: application/pdf}
    - send: after
    - fault_happened
    - timeline: [{text: report, attachments: [file], delivery: sent}, after]

retry_too_old_and_not_stored:
  about: After `RETRY_TOO_OLD`, a device sends a message that the conversation does not have.
  steps:
    - say: one
    - start
    - open
    - timeline: [one]
    - fault: forget_send
    - send: [two, three]
    - fault_happened
    - timeline: [one, two, three]

retry_too_old_and_stored:
  about: After `RETRY_TOO_OLD`, a device finds its message, and does not send it again.
  steps:
    - start
    - open
    - send: one
    - timeline: [one]
    - network: lose_responses
    - send: two
    - stored: [one, two]
    - kill
    # The inbox entry expires and no timeline is open, so only the retry can find the message.
    - say: m1..m270
    - inbox_expired
    - fault: forget_stored_send
    - network: online
    - start
    - fault_happened
    - open
    # This message waits until the earlier one has left the outbox.
    - send: three
    - timeline: {ends_with: [m269, m270, three]}

changes_survive_a_kill:
  about: Changes made offline show at once, survive a kill, and reach the cluster.
  steps:
    - say: {user: alice, text: [one, two]}
    - say: three
    - start
    - open
    - timeline: [one, two, three]
    - list: [{unread: 1}]
    - network: offline
    - edit: {message: one, text: first}
    - delete: two
    - react: {message: three, reaction: 👍}
    - mark_read
    - set_draft: fo
    - set_draft: four
    - timeline: &changed
        - {text: first, edited: true}
        - (deleted)
        - {text: three, reactions: [{reaction: 👍, count: 1, own: true}]}
    - list: &read {rows: [{unread: 0, draft: four}], unread_total: 0}
    - kill
    - start
    - open
    - timeline: *changed
    - list: *read
    - network: online
    - stored: [first, three]
    - delivered: [{unread: 0, draft: four}]
    - timeline: *changed

discard_before_sending:
  about: A discarded message is never sent.
  steps:
    - network: offline
    - start
    - open
    - send: [one, two, three]
    - discard: two
    - timeline: [{text: one}, {text: three}]
    - network: online
    - timeline: [one, three]

full:
  about: A full outbox rejects the call, loses nothing, and accepts messages again later.
  steps:
    - network: offline
    - start: {limits: {outbox_entries_max: 3}}
    - open
    - send: m1..m3
    - send: {text: excess, error: OUTBOX_FULL}
    - network: online
    - timeline: [m1..m3]
    - send: m4
    - timeline: [m1..m4]

order_over_cuts:
  about: Messages keep their order in each conversation while connections break.
  steps:
    - start
    - open: bob
    - open: carol
    - status: online
    - send: b1..b8
    - send: {conversation: carol, text: c1..c8}
    - cut
    - send: b9..b16
    - timeline: {includes: [b9]}
    - cut
    - send: {conversation: carol, text: c9..c16}
    - timeline: [b1..b16]
    - timeline: {conversation: carol, items: [c1..c16]}

rate_limit:
  about: A rate limit delays messages, and neither rejects nor reorders them.
  cluster: secured
  steps:
    - start
    - open
    - status: online
    - send: m1..m30
    - timeline: [m1..m30]
