# Lists and timelines that are longer than their window.

scroll_back:
  about: A timeline grows by pages to its beginning, and keeps them for a start without a network.
  steps:
    - say: m1..m120
    - start
    - open
    - timeline: {items: [m71..m120], has_older: true, has_newer: false}
    - load_older
    - timeline: [m21..m120]
    - load_older
    - timeline: {items: [m1..m120], has_older: false}
    - kill
    - network: offline
    - start
    - open
    - timeline: [m71..m120]
    - load_older
    - timeline: [m21..m120]

jump:
  about: A jump shows an old message with its neighbours, and scrolling joins it with the newest ones.
  steps:
    - say: m1..m130
    - start
    - open
    - timeline: [m81..m130]
    - close
    - open: {around: m20}
    - timeline: {includes: [m15..m25], has_newer: true}
    - say: live
    - list: [{preview: live}]
    - load_newer
    - timeline: {includes: [m20..m85]}
    - load_newer
    - timeline: {includes: [m20], ends_with: [m130, live], has_newer: false}

window_limit:
  about: A full window drops its far end, in both directions.
  steps:
    - say: m1..m150
    - start: {limits: {window_items_max: 100}}
    - open
    - timeline: [m101..m150]
    - load_older
    - timeline: {items: [m51..m150], has_newer: false}
    - load_older
    - timeline: {items: [m1..m100], has_newer: true}
    - load_newer
    - timeline: {items: [m51..m150], has_older: true}
    - say: m151..m153
    - timeline: {items: [m54..m153], has_newer: false}

unlisted_entries:
  about: Many edits add no items and push no message out of the first page.
  steps:
    - say: [one, two, three]
    - edit_repeatedly: {message: one, text: first1..first30}
    - edit_repeatedly: {message: two, text: second1..second30}
    - start
    - open
    - timeline: [first30, second30, three]
    - list: [{preview: three, unread: 3}]

long_list:
  about: A list grows by pages, and a row from beyond its window moves to the top.
  steps:
    - create_groups: g1..g55
    - start
    - list: {row_count: 50, has_more: true}
    - say: {conversation: g2, text: news}
    - list: {starts_with: [{id: g2, preview: news, unread: 1}], unread_total: 1}
    - load_more
    - list: {row_count: 55, has_more: false}

list_order:
  about: Pinned rows are first; archived and hidden ones leave the list until a new message.
  steps:
    - say: {user: bob, conversation: bob, text: one}
    - say: {user: carol, conversation: carol, text: two}
    - say: {user: dave, conversation: dave, text: three}
    - start
    - list: [dave, carol, bob]
    - UpdateConversationState: {user: alice, conversation_id: bob, pinned: true}
    - list: [{id: bob, pinned: true}, dave, carol]
    - UpdateConversationState: {user: alice, conversation_id: carol, archived: true}
    - HideConversation: {user: alice, conversation_id: dave}
    - list: [bob]
    - say: {user: carol, conversation: carol, text: four}
    - say: {user: dave, conversation: dave, text: five}
    - list: [bob, {id: dave, unread: 1}, {id: carol, unread: 2}]

list_current_after_start:
  about: The list has all changes that happened while the app did not run.
  steps:
    - say: {user: bob, conversation: bob, text: one}
    - say: {user: carol, conversation: carol, text: two}
    - say: {user: dave, conversation: dave, text: three}
    - start
    - list: [dave, carol, bob]
    - kill
    - UpdateProfile: {user: carol, update: {name: Carol}}
    - MarkRead: {user: alice, conversation_id: carol, read_seq: two}
    - HideConversation: {user: alice, conversation_id: dave}
    - CreateConversation: {conversation_id: team, name: Team, member_ids: [alice]}
    - say: four
    - start
    - list:
        rows: [{id: bob, preview: four, unread: 2}, team, {id: carol, title: Carol, unread: 0}]
        unread_total: 2
