# The configuration of Zensical for `make docs`. build.py expands each * in `nav`.
site_name: Carillon
site_description: A self-hosted chat backend

# Each page of docs/ must be here.
nav:
  - Start:
      - index.md
      - first-steps.md
      - concepts.md
      - clients/tutorial.md
  - Chat:
      - protocol.md
      - web.md
  - SDKs:
      - clients.md
      - clients/typescript.md
      - clients/react.md
      - clients/kotlin.md
      - clients/swift.md
      - clients/python.md
      - clients/rust.md
  - Backend:
      - backend.md
      - webhooks.md
      - import-export.md
  - Operate:
      - operations.md
      - security.md
      - examples/auth/README.md
      - proxies.md
      - sizing.md
      - Runbooks:
          - runbooks/README.md
          - runbooks/Carillon*.md
  - Kubernetes:
      - kubernetes.md
      - install-operator.md
      - upgrade-operator.md
      - gitops.md
  - Reference:
      - reference-api.md
      - reference-admin-api.md
      - reference-imcluster.md
      - reference-imbackup*.md
      - configuration.md
      - glossary.md
  - Internals:
      - architecture.md
      - reliability.md
      - performance.md
      - segment-format.md
      - releasing.md
      - Decisions:
          - decisions/README.md
          - decisions/0*.md

theme:
  # The system's fonts: readers send no request to Google.
  font: false
  icon:
    logo: lucide/bell
  features:
    - content.code.copy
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

# Only what GitHub renders, too.
markdown_extensions:
  - toc:
      permalink: true
  - pymdownx.highlight:
      extend_pygments_lang: [{name: jsonc, lang: json}]
  - pymdownx.magiclink
  - pymdownx.superfences:
      custom_fences: [{name: mermaid, class: mermaid}]
