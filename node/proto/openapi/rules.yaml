# What nodes demand of the requests of carillon.v1. generate.py puts it into the OpenAPI description.
#
# Each field and each oneof of a request needs a rule, except for booleans, `page_size` and
# `page_token`. A rule has these words:
#
#   any          no limit besides the type
#   required     present, and not 0, empty or unspecified; for a oneof: exactly one of its fields
#   nonempty     may be absent, but not 0, empty or unspecified
#   a type       of `types`; for a list or a map, that of its values
#   max=LIMIT    the largest number, or the length of a text or of bytes
#   min=LIMIT    the smallest number; an optional one may also be 0
#   items=LIMIT  the most items of a list or a map
#   except=A,B   the values of an enum that nodes reject
#   with=FIELD   the message needs this field here, but not elsewhere
#
# A LIMIT is the constant that nodes enforce: its name if it is in proto/src/limits.rs or in
# types/src or core/src, otherwise FILE:NAME. It may end in -1. Write a number only where the code has no name.
#
# A message must have one of its `forms`. In a form, `a` means that the field is set, `-a` that it is
# absent or empty, `a=X,Y` that it has one of these values, and `-a=X,Y` that it has none of them.

# A pattern matches the whole text. A `format` marks values that no pattern describes.
types:
  user_id: {pattern: '[!-+\-.0-~]{1,<USER_ID_BYTES_MAX>}'}
  id: {pattern: '[A-Za-z0-9._@+=-]{1,<ID_BYTES_MAX>}'}
  group_id: {pattern: '[A-Za-z0-9._-]{1,<ID_BYTES_MAX>}'}
  tenant: {pattern: '[A-Za-z0-9._-]{1,<TENANT_BYTES_MAX>}'}
  posts_id: {pattern: 'posts:<user_id>'}
  # The id of a thread's parent follows this.
  thread_prefix: {pattern: 'thread:[1-9][0-9]{0,14},'}
  # Calls without a calling user have no `@user`.
  full_conversation_id: {pattern: '(<thread_prefix>)?(<group_id>|direct:<user_id>,<user_id>|<posts_id>)|support:<group_id>,<user_id>|broadcast:<id>'}
  conversation_id: {pattern: '<full_conversation_id>|(<thread_prefix>)?@<user_id>'}
  # Posts have no row in the list of conversations.
  id_with_row: {pattern: '(<thread_prefix>)?(<group_id>|direct:<user_id>,<user_id>|@<user_id>)|<thread_prefix><posts_id>|support:<group_id>,<user_id>|broadcast:<id>'}
  report_id: {pattern: '(0|[1-9][0-9]{0,3})-(0|[1-9][0-9]{0,19})', format: report-id}
  event_id: {pattern: '[a-z_]+/[!-~]+', format: event-id}
  media_url: {pattern: 'media:[0-9a-f]{32}'}
  mime_type: {pattern: '[A-Za-z0-9][A-Za-z0-9!#$&^_.+-]*/[A-Za-z0-9][A-Za-z0-9!#$&^_.+-]*(; ?[A-Za-z0-9_.-]+=([A-Za-z0-9_.+-]+|"[ !#-+\--\[\]-~]+"))*'}
  printable: {pattern: '[^\x00-\x1f\x7f-\x9f]+'}
  profile_field: {pattern: 'name|avatar_url|status|attributes|attributes\.[\s\S]{1,<ATTRIBUTE_NAME_BYTES_MAX>}'}
  apns_token: {pattern: '[0-9A-Fa-f]{2,<push/src/target.rs:APNS_TOKEN_DIGITS_MAX>}'}
  web_push_url: {pattern: 'https?://[!-~]+', format: web-push-url}
  words: {format: words}
  domain: {format: idn-hostname}
  time_zone: {format: time-zone}
  page_token: {format: page-token}
  change_token: {format: change-token}
  # 16, 32 and 65 bytes in Base64.
  auth_secret: {pattern: '[A-Za-z0-9+/]{21}[AQgw]=='}
  sha256: {pattern: '[A-Za-z0-9+/]{42}[AEIMQUYcgkosw048]='}
  public_key: {pattern: 'B[A-P][A-Za-z0-9+/]{84}[AEIMQUYcgkosw048]=', format: p256-point}
  time: min=0 max=TIME_MS_MAX
  query: max=search/index/src/query.rs:QUERY_CHARACTERS_MAX
  name_query: max=search/src/names.rs:QUERY_CHARACTERS_MAX
  audit_reason: max=gateway/src/backend/messages.rs:REASON_BYTES_MAX

messages:
  # Contents
  Content:
    text: max=CONTENT_BYTES_MAX
    styles: items=STYLES_MAX
    attachments: items=ATTACHMENTS_MAX
    reply_to_seq: max=NUMBER_MAX
    mentioned_user_ids: user_id items=MENTIONS_MAX
    attributes: max=DESCRIPTION_BYTES_MAX items=ATTRIBUTES_MAX
    forms: [text, attachments -styles]
  TextStyle:
    start: max=CONTENT_BYTES_MAX-1
    length: required max=CONTENT_BYTES_MAX
    style: required
    emphasis: nonempty
    link_url: nonempty max=URL_BYTES_MAX
    user_id: nonempty user_id
    code_language: max=CUSTOM_TYPE_BYTES_MAX
    group_id: nonempty group_id
  Attachment:
    fallback: max=DESCRIPTION_BYTES_MAX
    kind: required
    forms: [fallback, image, file, audio, video]
  Media:
    url: required max=URL_BYTES_MAX
    name: max=LABEL_BYTES_MAX
    mime_type: max=LABEL_BYTES_MAX
    size_bytes: max=NUMBER_MAX
    sha256: sha256
    thumbnail: max=THUMBNAIL_BYTES_MAX
  Image: {media: required, width: any, height: any, preview_url: max=URL_BYTES_MAX}
  File: {media: required}
  Audio: {media: required, duration_ms: any}
  Video: {media: required, width: any, height: any, duration_ms: any}
  LinkPreview:
    url: required max=URL_BYTES_MAX
    title: max=LABEL_BYTES_MAX
    description: max=DESCRIPTION_BYTES_MAX
    site_name: max=LABEL_BYTES_MAX
    image: any
  Encrypted: {scheme: required max=CUSTOM_TYPE_BYTES_MAX, data: required max=CONTENT_BYTES_MAX}
  Custom: {type: required max=CUSTOM_TYPE_BYTES_MAX, data: max=CONTENT_BYTES_MAX}
  Sticker: {pack_id: max=LABEL_BYTES_MAX, sticker_id: required max=LABEL_BYTES_MAX, url: max=URL_BYTES_MAX}
  Location:
    latitude: min=-90 max=90
    longitude: min=-180 max=180
    name: max=LABEL_BYTES_MAX
    address: max=DESCRIPTION_BYTES_MAX
  ContactCard: {user_id: required user_id, name: max=LABEL_BYTES_MAX}
  Forwarded: {title: max=LABEL_BYTES_MAX, messages: required items=FORWARDS_MAX}
  ForwardedMessage: {sender_id: required user_id, sent_at_ms: time, content: required, source: any}
  Repost: {conversation_id: required posts_id, seq: required max=NUMBER_MAX}
  ForwardSource: {conversation_id: required conversation_id, seq: required max=NUMBER_MAX}

  # Messages
  SendMessageRequest:
    conversation_id: required conversation_id
    client_message_id: required id
    content: required
    expiry: any
    first_attempt_ms: any
  SendPartialMessageRequest: {conversation_id: required conversation_id, partial: required}
  PartialMessage:
    client_message_id: required id
    offset: max=CONTENT_BYTES_MAX
    text: max=CONTENT_BYTES_MAX
    status: max=STATUS_BYTES_MAX
  Expiry: {after_seconds: required max=EXPIRY_SECONDS_MAX}
  EditMessageRequest: {conversation_id: required conversation_id, seq: required, content: required}
  DeleteMessageRequest: {conversation_id: required conversation_id, seq: required}
  ListEditsRequest: {conversation_id: required conversation_id, seq: required}
  AddReactionRequest: &reaction
    conversation_id: required conversation_id
    seq: required
    reaction: required printable max=REACTION_BYTES_MAX
  DeleteReactionRequest: {<<: *reaction, user_id: user_id}
  ListReactionsRequest: *reaction
  PinMessageRequest: {conversation_id: required conversation_id, seq: required}
  UnpinMessageRequest: {conversation_id: required conversation_id, seq: required}
  ListPinsRequest: {conversation_id: required conversation_id}
  HideMessagesRequest:
    conversation_id: required id_with_row
    seqs: items=HIDDEN_MAX
    through_seq: any
    forms: [seqs -through_seq, through_seq -seqs]
  ListReceiptsRequest: {conversation_id: required conversation_id, seq: any}
  ListMessagesRequest:
    conversation_id: required conversation_id
    start: any
    before_seq: any
    after_seq: any
    around_seq: any
    changed_after_revision: any
    min_seq: any
  Seqs: {seqs: required items=PAGE_ENTRIES_MAX}
  ScheduleMessageRequest:
    conversation_id: required conversation_id
    client_message_id: required id
    content: required
    expiry: any
    send_at_ms: any
  CancelScheduledMessageRequest: {client_message_id: required id}
  CreateUploadRequest:
    mime_type: required mime_type max=media/src/headers.rs:MIME_TYPE_BYTES_MAX
    size_bytes: required max=config/src/media.rs:UPLOAD_BYTES_MAX
  GetMediaUrlsRequest: &media {urls: required media_url items=MEDIA_MAX}

  # Feeds
  ListFeedRequest: {known_digests: max=KNOWN_DIGESTS_BYTES_MAX}
  FollowRequest: {user_id: required user_id}
  UnfollowRequest: {user_id: required user_id}
  AddFollowersRequest: {user_ids: required user_id items=MEMBERS_CHANGED_MAX}
  RemoveFollowersRequest: {user_ids: required user_id items=MEMBERS_CHANGED_MAX}
  GetAuthorRequest: {user_id: required user_id}

  # Search
  SearchRequest:
    query: query
    conversation_id: conversation_id
    order: any
    time_zone: time_zone
    filter: any
    order_attribute: any
    forms:
      - order=SEARCH_ORDER_ATTRIBUTE_ASCENDING,SEARCH_ORDER_ATTRIBUTE_DESCENDING order_attribute -posts
      - order=SEARCH_ORDER_ATTRIBUTE_ASCENDING,SEARCH_ORDER_ATTRIBUTE_DESCENDING order_attribute -conversation_id
      - -order=SEARCH_ORDER_ATTRIBUTE_ASCENDING,SEARCH_ORDER_ATTRIBUTE_DESCENDING -order_attribute -posts
      - -order=SEARCH_ORDER_ATTRIBUTE_ASCENDING,SEARCH_ORDER_ATTRIBUTE_DESCENDING -order_attribute -conversation_id
  SearchFilter: {kind: required, query: nonempty words query, sender_id: nonempty user_id}
  SearchFilters:
    filters: required items=search/index/src/query.rs:FILTER_PARTS_MAX-1
  AttributeFilter: {name: required, condition: required, equals: any, prefix: any, words: nonempty words}
  AttributeRange:
    gt: any
    gte: any
    lt: any
    lte: any
    forms: [gt -gte -lt, gt -gte -lte, gte -gt -lt, gte -gt -lte, lt -lte -gt -gte, lte -lt -gt -gte]
  SentFilter: {start_ms: any, end_ms: any}
  SearchProfilesRequest: {query: name_query}
  SearchPublicGroupsRequest: {query: name_query}
  SearchConversationsRequest: {query: name_query}
  SearchUsersRequest: {query: name_query}
  SearchGroupsRequest: {query: name_query}

  # The inbox and the list of conversations
  SyncRequest: {inbox_cursor: any, wait_ms: max=SYNC_WAIT_MS_MAX, history_generation: any}
  ListConversationsRequest: {which: any, filter: any, changed_after: nonempty change_token}
  MarkReadRequest: {conversation_id: required conversation_id, read_seq: any}
  HideConversationRequest: {conversation_id: required id_with_row}
  UpdateConversationStateRequest:
    conversation_id: required conversation_id
    notifications: any
    draft: any
    replaces_draft_at_ms: any
  NotificationSetting: {level: any, until_ms: time}
  Draft: {text: max=DRAFT_BYTES_MAX, reply_to_seq: max=NUMBER_MAX, updated_at_ms: any}

  # Groups
  CreateConversationRequest:
    conversation_id: group_id
    name: max=NAME_BYTES_MAX
    member_ids: user_id items=MEMBERS_CHANGED_MAX-1
    request_id: required id
    kind: except=CONVERSATION_KIND_DIRECT,CONVERSATION_KIND_SUPPORT,CONVERSATION_KIND_BROADCAST,CONVERSATION_KIND_POSTS,CONVERSATION_KIND_THREAD
    update: any
  ConversationUpdate:
    name: max=NAME_BYTES_MAX
    avatar_url: max=AVATAR_URL_BYTES_MAX
    announcement: max=ANNOUNCEMENT_BYTES_MAX
    attributes: max=ATTRIBUTES_BYTES_MAX
    send_permission: except=GROUP_PERMISSION_NOBODY
    add_members_permission: except=GROUP_PERMISSION_NOBODY
    history_visibility: any
    large_group_threshold: max=LARGE_GROUP_THRESHOLD
    join_rule: any
    retention_days: any
    retention_entries: any
    slow_mode_s: max=SLOW_MODE_SECONDS_MAX
    mention_all_permission: except=GROUP_PERMISSION_NOBODY
    list_members_permission: except=GROUP_PERMISSION_NOBODY
    reply_permission: any
  GetConversationRequest: {conversation_id: required conversation_id}
  UpdateConversationRequest: {conversation_id: required conversation_id, update: any}
  DeleteConversationRequest: {conversation_id: required conversation_id}
  AddMembersRequest:
    conversation_id: required conversation_id
    member_ids: required user_id items=MEMBERS_CHANGED_MAX
  RemoveMembersRequest:
    conversation_id: required conversation_id
    member_ids: required user_id items=MEMBERS_CHANGED_MAX
    ban_seconds: max=BAN_SECONDS_MAX
  UpdateMemberRequest:
    conversation_id: required conversation_id
    member_id: required user_id
    change: required
    role: nonempty
    mute_seconds: max=MUTE_SECONDS_MAX
  ListMembersRequest: {conversation_id: required conversation_id, query: name_query}
  JoinConversationRequest:
    conversation_id: required conversation_id
    message: max=REQUEST_MESSAGE_BYTES_MAX
    invite_code: max=INVITE_CODE_BYTES_MAX
  ListBansRequest: {conversation_id: required conversation_id}
  ListJoinRequestsRequest: {conversation_id: required conversation_id}
  RejectJoinRequestsRequest:
    conversation_id: required conversation_id
    user_ids: required user_id items=MEMBERS_CHANGED_MAX
  ListInvitationsRequest: {conversation_id: required conversation_id}
  CreateInviteCodeRequest: {conversation_id: required conversation_id}
  DeleteInviteCodeRequest: {conversation_id: required conversation_id}

  # Customer support
  AssignSupportConversationRequest: {conversation_id: required conversation_id, agent_id: user_id}
  CloseSupportConversationRequest: {conversation_id: required conversation_id}
  RateSupportConversationRequest:
    conversation_id: required conversation_id
    rating: required max=STARS_MAX
    comment: max=COMMENT_BYTES_MAX
  ListSupportConversationsRequest: {team_id: required group_id, state: any}

  # Contacts
  AddContactRequest: {user_id: required user_id, message: max=REQUEST_MESSAGE_BYTES_MAX}
  DeleteContactRequest: {user_id: required user_id}
  UpdateContactRequest: {user_id: required user_id, nickname: max=NICKNAME_BYTES_MAX, tags: any}
  Tags: {tags: max=TAG_BYTES_MAX items=TAGS_MAX}
  BlockUserRequest: {user_id: required user_id, block_mode: any}
  UnblockUserRequest: {user_id: required user_id}
  ListContactsRequest: {filter: any}

  # Devices
  DeleteDeviceRequest: {device_id: required id}
  SetPushTargetRequest:
    device_id: required id
    app_id: printable max=APP_ID_BYTES_MAX
    transport: any
    web_push_url: nonempty web_push_url max=URL_BYTES_MAX
    webhook_token: nonempty max=TOKEN_BYTES_MAX
    public_key: public_key
    auth_secret: auth_secret
    forms:
      - apns public_key auth_secret -unencrypted
      - fcm public_key auth_secret -unencrypted
      - web_push_url public_key auth_secret -unencrypted
      - webhook_token public_key auth_secret -unencrypted
      - -apns -fcm -web_push_url -webhook_token -public_key -auth_secret -unencrypted
      - apns unencrypted -public_key -auth_secret
      - fcm unencrypted -public_key -auth_secret
      - webhook_token unencrypted -public_key -auth_secret
  Apns: {token: required apns_token}
  Fcm: {address: required, fid: nonempty max=TOKEN_BYTES_MAX, token: nonempty max=TOKEN_BYTES_MAX}

  # Profiles and settings
  GetPresenceRequest: {user_ids: required user_id items=PRESENCE_USERS_MAX}
  GetProfilesRequest: {user_ids: required user_id items=USERS_MAX}
  UpdateProfileRequest: {update: any}
  ProfileUpdate:
    name: max=USER_NAME_BYTES_MAX
    avatar_url: max=AVATAR_URL_BYTES_MAX
    status: any
    attributes: max=ATTRIBUTES_BYTES_MAX
  UserStatus: {text: max=STATUS_BYTES_MAX, until_ms: time}
  UpdateSettingsRequest: {update: any}
  UserSettings: {can_message: any, can_add: any, notifications: any, quiet_hours: any, time_zone: time_zone}
  QuietHours: {from_minute: max=MINUTES_PER_DAY-1, to_minute: max=MINUTES_PER_DAY-1}

  # The application backend
  UpdateUsersRequest: {users: required items=USERS_MAX}
  UserUpdate: {user_id: required user_id, update: any, tags: any, locked_fields: any}
  UserTags: {tags: id items=USER_TAGS_MAX}
  LockedFields: {fields: profile_field items=LOCKED_FIELDS_MAX}
  GetUsersRequest: {user_ids: required user_id items=USERS_MAX}
  InspectUserRequest: {user_id: required user_id}
  InspectConversationRequest: {conversation_id: required full_conversation_id}
  ExplainDeliveryRequest:
    conversation_id: required full_conversation_id
    user_id: required user_id
    seq: any
    sender_id: user_id
    client_message_id: id
    forms:
      - seq -sender_id -client_message_id
      - -seq sender_id client_message_id
      - -seq -sender_id -client_message_id
  BanUserRequest: {user_id: required user_id, seconds: max=BAN_SECONDS_MAX, reason: max=BAN_REASON_BYTES_MAX}
  ReactivateUserRequest: {user_id: required user_id}
  DeleteUserRequest: {user_id: required user_id}
  EraseUserRequest: {user_id: required user_id}
  GetErasureRequest: {user_id: required user_id}
  GetTenantRequest: {tenant: required tenant}
  ListTenantUsersRequest: {tenant: required tenant}
  ListTenantConversationsRequest: {tenant: required tenant}
  UpdateTenantRequest: {tenant: required tenant, budgets: any, retention_days: any}
  TenantBudgets: {streams_max: any, sends_per_s: any, stored_bytes_per_day: any}
  EraseTenantRequest: {tenant: required tenant}
  SignOutUserRequest: {user_id: required user_id}
  RevokeTokensRequest:
    user_id: required user_id
    issued_before_ms: min=gateway/src/backend/revocation.rs:ISSUED_BEFORE_MS_MIN
  ImportMessagesRequest:
    conversation_id: required full_conversation_id
    first_seq: any
    messages: required items=IMPORTED_MAX
  ImportedMessage:
    sender_id: required user_id
    client_message_id: required id
    content: required
    sent_at_ms: any
    edited_at_ms: any
    edits: items=core/src/timeline/records/conversation.rs:EDITS_MAX
    expires_at_ms: any
    expires_after_read_s: max=EXPIRY_SECONDS_MAX
  Edit: {content: required, replaced_at_ms: any}
  ImportAnnotationsRequest:
    conversation_id: required full_conversation_id
    annotations: required items=IMPORTED_MAX
  ImportedAnnotation:
    seq: any
    user_id: required user_id
    added_at_ms: any
    reaction: nonempty printable max=REACTION_BYTES_MAX
  DeleteDeadLettersRequest: {ids: required event_id items=DEAD_LETTERS_MAX}
  RetryDeadLettersRequest: {ids: required event_id items=DEAD_LETTERS_MAX}
  ListRecentErrorsRequest: {user_id: user_id, conversation_id: full_conversation_id, kind: any}
  CheckTokenRequest: {token: required}
  SendNotificationRequest:
    user_ids: required user_id items=NOTIFIED_USERS_MAX
    notification_id: required id
    title: required max=TITLE_BYTES_MAX
    text: max=NOTIFICATION_BYTES_MAX
    data: max=NOTIFICATION_BYTES_MAX
  TestPushTargetsRequest: {user_id: required user_id}

  # Moderation
  CreateReportRequest:
    request_id: required id
    conversation_id: conversation_id
    seqs: items=REPORT_MESSAGES_MAX
    user_id: user_id
    reason: required except=REPORT_REASON_FILTER
    comment: max=COMMENT_BYTES_MAX
    unverified_texts: items=REPORT_MESSAGES_MAX
    forms:
      - user_id -seqs -unverified_texts
      - conversation_id -seqs -unverified_texts
      - conversation_id user_id seqs
  UnverifiedText: {seq: required, text: max=UNVERIFIED_BYTES_MAX}
  ListReportsRequest: {report_id: report_id, reason: any, conversation_id: full_conversation_id, user_id: user_id}
  ResolveReportRequest:
    report_id: required report_id
    decision: required
    moderator: max=128
    comment: max=COMMENT_BYTES_MAX
  Filter:
    pattern: required
    word: nonempty words max=FILTER_BYTES_MAX
    domain: nonempty domain max=FILTER_BYTES_MAX
    action: any
  UpdateFiltersRequest: {filters: with=action, deleted_filters: any}
  TestFiltersRequest: {text: max=CONTENT_BYTES_MAX, filters: with=action}
  ModerateGroupRequest:
    conversation_id: required full_conversation_id
    action: required
    new_owner_id: nonempty user_id
    delete_group: nonempty
    slow_mode_s: max=SLOW_MODE_SECONDS_MAX
  MemberRemoval: {member_id: required user_id, ban_seconds: max=BAN_SECONDS_MAX}
  MemberMute: {member_id: required user_id, mute_seconds: max=MUTE_SECONDS_MAX}
  ReadMessagesRequest:
    conversation_id: required full_conversation_id
    reason: required audit_reason
    start: any
    before_seq: any
    after_seq: any
    around_seq: any
  ReadMediaRequest: *media
  DeleteMediaRequest: *media
  DeleteMessagesRequest:
    conversation_id: full_conversation_id
    seqs: items=PAGE_ENTRIES_MAX
    sender_id: user_id
    since_ms: time
    reason: audit_reason
    forms: [conversation_id seqs -sender_id -since_ms -page_token, sender_id since_ms -seqs]
