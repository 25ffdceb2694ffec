# Swift frees an object with its last reference. The SDKs of other languages test the rest themselves.

released_chat:
  about: A released chat with a token callback unlocks its store, and keeps its outbox.
  cluster: secured
  steps:
    - start
    - open
    - send: one
    - timeline: [one]
    - network: offline
    - send: two
    - release_and_start
    - network: online
    - open
    - timeline: [one, two]

bot:
  about: An unacknowledged message comes again, and a flush waits for the cluster.
  steps:
    - say: one
    - start
    - incoming: one
    - say: two
    - incoming: {text: two, ack: false}
    - stop
    - start
    - incoming: two
    - open
    - timeline: [one, two]
    - network: offline
    - send: three
    - flush: {seconds: 0.1, error: UNSENT}
    - network: online
    - flush
    - stored: [one, two, three]

notification:
  about: A payload decrypts while the chat has its store open, unless it is outdated.
  steps:
    - start
    - decrypt: {text: héllo, created_at_ms: 2}
    - decrypt: {text: older, created_at_ms: 1, outdated: true}

push_target:
  about: A device token of APNs becomes the device's push target, if the cluster knows its app.
  cluster: secured
  steps:
    - start
    - status: online
    - set_push_target: {app_id: com.example.other, error: PUSH_NOT_CONFIGURED}
    - set_push_target: com.example.chat
    - delete_push_target

report:
  about: A report of a message reaches the moderators.
  steps:
    - say: one
    - start
    - open
    - timeline: [one]
    - report: one

messenger:
  about: A call of the messenger throws the cluster's reason, and succeeds once the user has the role.
  conversation: team
  steps:
    - CreateConversation: {name: Team, member_ids: [alice, carol]}
    - say: one
    - start
    - status: online
    - pin: {message: one, error: INSUFFICIENT_ROLE}
    - UpdateMember: {member_id: alice, role: MEMBER_ROLE_ADMIN}
    - pin: one
