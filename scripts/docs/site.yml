# The configuration of Zensical for `make docs`. build.py expands each * in `nav`.
site_name: Carillon
site_description: A self-hosted chat backend

# Each page of docs/ must be here.
nav:
  - Start:
      - index.md
      - start/first-steps.md
      - start/concepts.md
      - start/tutorial.md
      - start/assistant.md
      - start/live-room.md
      - start/social.md
      - start/marketplace.md
      - start/notifications.md
  - Chat:
      - chat/README.md
      - chat/ids.md
      - Messages:
          - chat/sending.md
          - chat/content.md
          - chat/files.md
          - chat/timelines.md
          - chat/edits-and-reactions.md
          - chat/threads.md
          - chat/revisions.md
          - chat/live-messages.md
          - chat/partial-messages.md
          - chat/typing-and-receipts.md
          - chat/retention.md
          - chat/scheduled-messages.md
          - chat/search.md
          - chat/attributes.md
      - Conversations:
          - chat/conversation-list.md
          - chat/conversation-state.md
          - chat/groups.md
          - chat/large-groups.md
          - chat/channels.md
          - chat/feeds.md
          - chat/rooms.md
          - chat/broadcasts.md
          - chat/support.md
      - Users:
          - chat/profiles.md
          - chat/name-search.md
          - chat/tenants.md
          - chat/settings.md
          - chat/contacts.md
          - chat/consent.md
          - chat/closed-apps.md
          - chat/devices.md
          - chat/push.md
  - SDKs:
      - sdks/README.md
      - sdks/typescript.md
      - sdks/messenger.md
      - sdks/react.md
      - sdks/nextjs.md
      - sdks/react-dialogs.md
      - sdks/kotlin.md
      - sdks/swift.md
      - sdks/python.md
      - sdks/rust.md
      - sdks/native-messenger.md
      - sdks/feeds.md
      - sdks/moderation.md
      - sdks/http.md
      - Wire protocol:
          - sdks/protocol/stream.md
          - sdks/protocol/sync.md
          - sdks/protocol/idempotency.md
          - sdks/protocol/history-generation.md
          - sdks/protocol/versions.md
          - sdks/protocol/grpcurl.md
  - Backend:
      - backend/README.md
      - Authentication:
          - backend/tokens.md
          - backend/identity-providers.md
          - backend/api-keys.md
      - Tasks:
          - backend/webhooks.md
          - backend/debugging.md
          - backend/recent-errors.md
          - backend/moderation.md
          - backend/filters.md
          - backend/broadcasts.md
          - backend/import-history.md
          - backend/import-export.md
          - backend/recipes.md
      - Packages:
          - backend/packages.md
          - backend/streaming.md
          - backend/python.md
          - backend/go.md
          - backend/java.md
          - backend/nodejs.md
  - Operate:
      - operate/README.md
      - Set up:
          - operate/create-cluster.md
          - operate/sizing.md
          - operate/benchmark.md
          - operate/proxies.md
          - operate/connections.md
          - operate/cold-tier.md
          - operate/push.md
          - operate/multiple-sites.md
      - Security:
          - operate/security/README.md
          - operate/security/going-public.md
          - operate/security/certificates.md
          - operate/security/access.md
          - operate/security/encryption.md
          - operate/security/audit.md
          - operate/security/strangers.md
          - operate/security/hostile-clients.md
          - operate/security/leaked-credentials.md
          - operate/security/wrong-clock.md
          - examples/auth/README.md
      - Monitor:
          - operate/console.md
          - operate/monitor.md
          - operate/metrics.md
          - operate/tracing.md
      - Change a cluster:
          - operate/add-node.md
          - operate/remove-node.md
          - operate/restart.md
          - operate/cordon.md
          - operate/upgrade.md
          - operate/placement.md
          - operate/split-shard.md
          - operate/merge-shards.md
      - Backups and erasure:
          - operate/backups.md
          - operate/point-in-time-recovery.md
          - operate/ledger.md
          - operate/standby.md
          - operate/staging-copy.md
          - operate/erase-user.md
      - Failures:
          - operate/node-failure.md
          - operate/disk-pressure.md
          - operate/damaged-data.md
          - operate/passes.md
          - operate/clocks.md
          - operate/overload.md
          - operate/lost-quorum.md
      - Runbooks:
          - operate/runbooks/README.md
          - operate/runbooks/Carillon*.md
  - Kubernetes:
      - kubernetes/README.md
      - The operator:
          - kubernetes/install-from-source.md
          - kubernetes/install-operator.md
          - kubernetes/upgrade-operator.md
          - kubernetes/maintenance-windows.md
          - kubernetes/tenants.md
          - kubernetes/gitops.md
      - Set up a cluster:
          - kubernetes/create-cluster.md
          - kubernetes/expose.md
          - kubernetes/uploads-and-search.md
          - kubernetes/push.md
          - kubernetes/console.md
          - kubernetes/pods.md
      - Run a cluster:
          - kubernetes/commands.md
          - kubernetes/status.md
          - kubernetes/scale.md
          - kubernetes/rollouts.md
          - kubernetes/autoscaling.md
          - kubernetes/hibernate.md
          - kubernetes/placement.md
          - kubernetes/preflight.md
          - kubernetes/move.md
          - kubernetes/measure.md
          - kubernetes/backups.md
          - kubernetes/failures.md
          - kubernetes/delete.md
          - kubernetes/reattach.md
  - Reference:
      - reference/api.md
      - reference/admin-api.md
      - reference/errors.md
      - reference/limits.md
      - reference/configuration.md
      - reference/cluster-settings.md
      - reference/json-output.md
      - reference/imcluster.md
      - reference/imbackup*.md
      - reference/imshard.md
      - reference/compatibility.md
      - reference/glossary.md
  - Internals:
      - internals/architecture.md
      - internals/code-map.md
      - internals/failure-handling.md
      - internals/limits.md
      - internals/segment-format.md
      - Tests:
          - internals/reliability.md
          - internals/invariants.md
          - internals/soak.md
          - internals/fuzzing.md
          - internals/checks.md
      - Measurements:
          - internals/performance.md
          - internals/measured-operations.md
          - internals/build-times.md
      - internals/releasing.md
      - Decisions:
          - internals/decisions/README.md
          - internals/decisions/0*.md

theme:
  # The system's fonts: readers send no request to Google.
  font: false
  icon:
    logo: lucide/bell
  features:
    - content.code.copy
    - content.tabs.link
    - navigation.footer
    - navigation.tabs
    - search.highlight
  palette:
    - media: "(prefers-color-scheme: light)"
      scheme: default
      toggle: {icon: lucide/sun, name: Switch to dark mode}
    - media: "(prefers-color-scheme: dark)"
      scheme: slate
      toggle: {icon: lucide/moon, name: Switch to light mode}

# Only what GitHub renders, too, and the tabs that tabs.py adds.
markdown_extensions:
  - toc:
      permalink: true
  - pymdownx.highlight:
      extend_pygments_lang: [{name: jsonc, lang: json}]
  - pymdownx.magiclink
  - pymdownx.superfences:
      custom_fences: [{name: mermaid, class: mermaid}]
  - pymdownx.tabbed:
      alternate_style: true
