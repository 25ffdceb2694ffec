# Nodes stop and die. All runners play each of these scenarios at the same time.

draining:
  about: After `DRAINING` a device continues on another node.
  steps:
    - network: first_node_only
    - start
    - open
    - send: m1
    - timeline: [m1]
    - network: online
    - send: m2..m10
    - drain_node: 1
    - send: m11..m15
    - timeline: [m1..m15]
    - say: answer
    - timeline: [m1..m15, answer]

killed:
  about: A device whose connection breaks with its node continues on another one.
  steps:
    - network: first_node_only
    - start
    - open
    - send: m1
    - timeline: [m1]
    - network: stall_responses
    - send: m2..m10
    - kill_node: 1
    - network: online
    - send: m11..m15
    - timeline: [m1..m15]
    - say: answer
    - AddReaction: {seq: m1, reaction: 👍}
    - timeline: [{text: m1, reactions: [{reaction: 👍, count: 1, own: false}]}, m2..m15, answer]

leader_changes:
  about: A device reads the entries that its node missed while the inbox changed its leader.
  steps:
    - network: first_node_only
    - start
    - open
    - say: one
    - timeline: [one]
    - status: online
    - pause_node: 1
    # Whichever node led the inbox, its next leader does not know the subscription of node 1.
    - kill_node: 2
    - start_node: 2
    - kill_node: 3
    - start_node: 3
    - say: [two, three]
    - delivered: [{unread: 3}]
    - resume_node: 1
    # No `counted`: after a long pause, a device may have reconnected before the `resync`.
    # gaps.resync_after_gap has one in each run.
    - timeline: [one, two, three]
    - say: four
    - timeline: [one, two, three, four]

no_quorum:
  about: The errors of a cluster without a quorum reject no message.
  steps:
    - network: first_node_only
    - start
    - open
    - send: one
    - timeline: [one]
    - kill_node: 2
    - kill_node: 3
    - send: [two, three]
    - counted: {metric: sends, label: failed}
    - timeline: [one, {text: two, delivery: [queued, sending]}, {text: three}]
    - start_node: 2
    - timeline: [one, two, three]

restored:
  about: After a restore, a closed and a running device show the new history, and keep their outbox.
  steps:
    - say: kept
    - delivered: [{unread: 1}]
    - back_up
    - start: phone
    - start: laptop
    - open: {device: phone}
    - open: {device: laptop}
    - say: lost1..lost3
    - timeline: [kept, lost1..lost3]
    - timeline: {device: laptop, items: [kept, lost1..lost3]}
    - network: offline
    - status: offline
    # These two name positions that new messages will have.
    - react: {message: lost1, reaction: 👍}
    - mark_read
    - send: unsent
    - stop
    - restore: lost1..lost3
    # The inbox grows beyond the phone's cursor, so only the generation shows the change.
    - say: new1..new10
    - delivered: [{unread: 11}]
    - start
    - open
    - timeline: [kept, lost1..lost3, {text: unsent, delivery: queued}]
    - network: online
    - timeline: [kept, new1..new10, unsent]
    - timeline: {device: laptop, items: [kept, new1..new10, unsent]}
    - timeline: {includes: [{text: new1, reactions: []}]}
    - list: [{preview: unsent, unread: 11}]

random:
  about: Two devices and another user write while connections break, and apps and nodes die.
  steps:
    - say: first
    - start: phone
    - start: laptop
    - open: {device: phone}
    - open: {device: laptop}
    - timeline: {device: phone, items: [first]}
    - timeline: {device: laptop, items: [first]}
    - random: {steps: 70, seed: 1}
