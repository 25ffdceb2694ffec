# Slow mode, filters and moderators. Filters apply to all plays, so no other scenario has their words.

slow_mode:
  about: A message that slow mode rejects is sent again only by the user, also after a restart.
  conversation: team
  steps:
    - CreateConversation: {member_ids: [alice], update: {slow_mode_s: 3600}}
    - start
    - open
    - send: [one, two]
    - timeline: {ends_with: [one, {text: two, delivery: rejected, reason: SLOW_MODE}]}
    - kill
    - UpdateConversation: {update: {slow_mode_s: 0}}
    - start
    - open
    - timeline: {ends_with: [one, (system), {text: two, delivery: rejected, reason: SLOW_MODE}]}
    - retry: two
    - timeline: {ends_with: [one, (system), two]}

filtered_and_deleted:
  about: The sender gets the masked copy, with and without an inbox, and sees a moderator's deletion.
  conversation: crowd
  steps:
    - UpdateFilters: {filters: [{word: darn, action: MASK}, {word: scoundrel, action: REJECT}]}
    - CreateConversation: {member_ids: [alice, carol, dave], update: {large_group_threshold: 2}}
    - start
    - open
    - open: bob
    - send: {conversation: bob, text: darn it}
    - timeline: {conversation: bob, items: ["**** it"]}
    - send: darn crowd
    - timeline: {ends_with: ["**** crowd"]}
    - DeleteMessages: {seqs: ["**** crowd"]}
    - send: you scoundrel
    - timeline:
        ends_with:
          - {kind: deleted}
          - {text: you scoundrel, delivery: rejected, reason: REJECTED_BY_FILTER}
