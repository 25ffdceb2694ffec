apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: imclusters.carillon.dev
spec:
  group: carillon.dev
  names:
    categories:
    - carillon
    kind: ImCluster
    plural: imclusters
    shortNames:
    - imc
    singular: imcluster
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - description: Desired number of nodes.
      jsonPath: .spec.nodes
      name: Nodes
      type: integer
    - description: Number of ready nodes.
      jsonPath: .status.readyNodes
      name: Ready
      type: integer
    - description: Shards with a leader / all shards.
      jsonPath: .status.shards.summary
      name: Shards
      type: string
    - description: Oldest release that the nodes report.
      jsonPath: .status.currentVersion
      name: Version
      type: string
    - description: Whether the cluster serves clients.
      jsonPath: .status.conditions[?(@.type=='Available')].status
      name: Available
      type: string
    - description: Reason of the condition Ready.
      jsonPath: .status.conditions[?(@.type=='Ready')].reason
      name: Reason
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - description: Primary, Standby, or a step between them.
      jsonPath: .status.role
      name: Role
      priority: 1
      type: string
    - description: Seconds that a standby is behind its source.
      jsonPath: .status.standby.lagSeconds
      name: Lag
      priority: 1
      type: integer
    - description: Replicas that are being moved.
      jsonPath: .status.shards.moving
      name: Moving
      priority: 1
      type: integer
    - description: Current operation.
      jsonPath: .status.operation.summary
      name: Operation
      priority: 1
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: 'A Carillon cluster: nodes that store and deliver chat messages, with their Kubernetes objects.'
        properties:
          spec:
            description: Desired state of a Carillon cluster. `kubectl explain imcluster.spec` lists all fields.
            properties:
              auth:
                description: Authentication of clients. If unset, no client can authenticate.
                nullable: true
                properties:
                  apiKeys:
                    description: |-
                      List of API keys for your backend (TOML: name, digest of the secret, scopes). A key with
                      console_roles signs in to the web console.
                    nullable: true
                    properties:
                      key:
                        description: Key within the Secret.
                        maxLength: 253
                        minLength: 1
                        type: string
                      name:
                        description: Name of the Secret.
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - key
                    - name
                    type: object
                  audience:
                    description: 'Required audience of the tokens of jwks. If unset: any.'
                    maxLength: 255
                    minLength: 1
                    nullable: true
                    type: string
                  clockSkew:
                    description: 'Allowed clock difference when the nodes check a token''s times. If unset: the node''s default.'
                    maxLength: 24
                    nullable: true
                    pattern: ^([0-9]{1,4}d|[0-9]{1,9}s|[0-9]{1,6}(m|h))([0-9]{1,9}s|[0-9]{1,6}(m|h))*$
                    type: string
                  issuer:
                    description: 'Required issuer of the tokens of jwks. If unset: any.'
                    maxLength: 255
                    minLength: 1
                    nullable: true
                    type: string
                  issuers:
                    description: |-
                      Identity providers, and other issuers of client tokens. A change restarts the nodes one by
                      one.
                    items:
                      description: |-
                        An issuer of client tokens. Without jwks and jwksUrl, the nodes find its keys by OpenID Connect
                        Discovery.
                      properties:
                        audiences:
                          description: The aud of its tokens must contain one of these.
                          items:
                            maxLength: 255
                            minLength: 1
                            type: string
                          maxItems: 16
                          minItems: 1
                          type: array
                        ca:
                          description: Certificates of private CAs (PEM) that the nodes trust for it, besides the public ones.
                          nullable: true
                          properties:
                            key:
                              description: Key within the Secret.
                              maxLength: 253
                              minLength: 1
                              type: string
                            name:
                              description: Name of the Secret.
                              maxLength: 253
                              minLength: 1
                              type: string
                          required:
                          - key
                          - name
                          type: object
                        issuer:
                          description: The iss of its tokens, such as the URL of a realm in Keycloak.
                          maxLength: 255
                          minLength: 1
                          type: string
                        jwks:
                          description: JWKS document with its keys.
                          nullable: true
                          properties:
                            key:
                              description: Key within the Secret.
                              maxLength: 253
                              minLength: 1
                              type: string
                            name:
                              description: Name of the Secret.
                              maxLength: 253
                              minLength: 1
                              type: string
                          required:
                          - key
                          - name
                          type: object
                        jwksUrl:
                          description: URL of its keys.
                          maxLength: 2048
                          nullable: true
                          pattern: ^https://[^\s]+$
                          type: string
                        refreshInterval:
                          description: 'Interval at which the nodes fetch its keys, from 5s to 24h. If unset: the node''s default.'
                          maxLength: 24
                          nullable: true
                          pattern: ^([0-9]{1,4}d|[0-9]{1,9}s|[0-9]{1,6}(m|h))([0-9]{1,9}s|[0-9]{1,6}(m|h))*$
                          type: string
                        revokedKeys:
                          description: |-
                            Its leaked keys, each by its kid or its JWK thumbprint. The nodes reject their tokens, and end
                            the push targets, scheduled messages and invite codes that these have set up.
                          items:
                            maxLength: 255
                            minLength: 1
                            type: string
                          maxItems: 64
                          type: array
                        userClaim:
                          description: 'Claim that names the user. If unset: sub.'
                          maxLength: 255
                          minLength: 1
                          nullable: true
                          type: string
                        userPrefix:
                          description: |-
                            Text before the IDs of its users: a name and a colon, or empty. Issuers with the same prefix
                            share their users. After a change, its users have new accounts.
                          maxLength: 32
                          nullable: true
                          pattern: ^([A-Za-z0-9._-]+:)?$
                          type: string
                      required:
                      - audiences
                      - issuer
                      type: object
                      x-kubernetes-validations:
                      - message: 'spec.auth.issuers: discovery needs an issuer with https://; or set jwksUrl or jwks'
                        rule: has(self.jwks) || has(self.jwksUrl) || self.issuer.startsWith('https://')
                      - message: 'spec.auth.issuers: jwks cannot be used with jwksUrl, ca or refreshInterval'
                        rule: '!has(self.jwks) || (!has(self.jwksUrl) && !has(self.ca) && !has(self.refreshInterval))'
                    maxItems: 16
                    type: array
                    x-kubernetes-list-map-keys:
                    - issuer
                    x-kubernetes-list-type: map
                  jwks:
                    description: JWKS document with the keys that sign client tokens (JWT).
                    nullable: true
                    properties:
                      key:
                        description: Key within the Secret.
                        maxLength: 253
                        minLength: 1
                        type: string
                      name:
                        description: Name of the Secret.
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - key
                    - name
                    type: object
                  userClaim:
                    description: 'Claim that names the user in the tokens of jwks. If unset: sub.'
                    maxLength: 255
                    minLength: 1
                    nullable: true
                    type: string
                type: object
                x-kubernetes-validations:
                - message: spec.auth needs jwks, issuers or apiKeys
                  rule: has(self.jwks) || has(self.apiKeys) || (has(self.issuers) && size(self.issuers) > 0)
                - message: 'spec.auth.issuers: each needs a userPrefix if there are several, or spec.auth.jwks; an empty one shares the users without a prefix'
                  rule: '!has(self.issuers) || (size(self.issuers) == 1 && !has(self.jwks)) || self.issuers.all(one, has(one.userPrefix))'
                - message: 'spec.auth.issuer and spec.auth.audience need spec.auth.jwks: they restrict tokens'
                  rule: has(self.jwks) || (!has(self.issuer) && !has(self.audience))
              backups:
                description: Access to the object stores of backups.
                nullable: true
                properties:
                  ca:
                    description: Private CAs of the store, in PEM. The nodes also trust the public ones.
                    nullable: true
                    properties:
                      key:
                        description: Key within the Secret.
                        maxLength: 253
                        minLength: 1
                        type: string
                      name:
                        description: Name of the Secret.
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - key
                    - name
                    type: object
                  encryption:
                    description: |-
                      Server-side encryption of backups and the log archive in s3:// stores. If unset: that of
                      spec.cold.
                    nullable: true
                    properties:
                      kmsKeyId:
                        description: 'With mode KMS: the ID, alias or ARN of the key. If unset: the default key of the store.'
                        maxLength: 2048
                        nullable: true
                        pattern: ^[!-~]+$
                        type: string
                      mode:
                        description: 'S3: the store manages the keys (SSE-S3). KMS: a key management service does (SSE-KMS).'
                        enum:
                        - S3
                        - KMS
                        type: string
                    required:
                    - mode
                    type: object
                    x-kubernetes-validations:
                    - message: encryption.kmsKeyId requires encryption.mode KMS
                      rule: '!has(self.kmsKeyId) || self.mode == ''KMS'''
                  endpoint:
                    description: URL of an S3-compatible store.
                    maxLength: 2048
                    nullable: true
                    pattern: ^https?://[^\s]+$
                    type: string
                  ledger:
                    description: |-
                      Ledger of erasures and bans, which a restore applies. If unset, it is in the store of
                      logArchive. Without both, a restore undoes all later erasures and bans.
                    nullable: true
                    properties:
                      store:
                        description: |-
                          Bucket and prefix of the ledger, which may be those of the backups: s3://BUCKET/PREFIX,
                          gs://BUCKET/PREFIX or az://CONTAINER/PREFIX.
                        maxLength: 255
                        pattern: ^(s3|gs|az)://[A-Za-z0-9][A-Za-z0-9._-]*(/[A-Za-z0-9._=-]+)*/?$
                        type: string
                    required:
                    - store
                    type: object
                  logArchive:
                    description: |-
                      Continuous archive of the Raft logs, for point-in-time recovery. If unset, you can only
                      restore the backups that you create.
                    nullable: true
                    properties:
                      interval:
                        default: 5s
                        description: |-
                          Time between two checkpoints: the most that you lose if all nodes lose their volumes. At
                          least 1s.
                        maxLength: 24
                        pattern: ^([0-9]{1,4}d|[0-9]{1,9}s|[0-9]{1,6}(m|h))([0-9]{1,9}s|[0-9]{1,6}(m|h))*$
                        type: string
                        x-kubernetes-validations:
                        - message: spec.backups.logArchive.interval must be at least 1s
                          rule: '((self.contains(''d'') ? int(self.find(''^[0-9]+'')) * 86400 : 0) + (self.endsWith(''d'') ? 0 : duration(self.find(''[^d]*$'')).getSeconds())) >= 1'
                      retention:
                        default: 604800s
                        description: How far back you can restore.
                        maxLength: 24
                        pattern: ^([0-9]{1,4}d|[0-9]{1,9}s|[0-9]{1,6}(m|h))([0-9]{1,9}s|[0-9]{1,6}(m|h))*$
                        type: string
                      store:
                        description: |-
                          Bucket and prefix of the archive: s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or
                          az://CONTAINER/PREFIX.
                        maxLength: 255
                        pattern: ^(s3|gs|az)://[A-Za-z0-9][A-Za-z0-9._-]*(/[A-Za-z0-9._=-]+)*/?$
                        type: string
                    required:
                    - store
                    type: object
                  region:
                    description: Region of an S3 bucket.
                    maxLength: 63
                    minLength: 1
                    nullable: true
                    type: string
                  secret:
                    description: Secret with the credentials, as in spec.cold.secret.
                    nullable: true
                    properties:
                      name:
                        description: Name of the Secret.
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - name
                    type: object
                type: object
              cold:
                description: 'Cold tier: an object store for old messages. If unset, they stay on the nodes'' volumes.'
                nullable: true
                properties:
                  ca:
                    description: Private CAs of the store, in PEM. The nodes also trust the public ones.
                    nullable: true
                    properties:
                      key:
                        description: Key within the Secret.
                        maxLength: 253
                        minLength: 1
                        type: string
                      name:
                        description: Name of the Secret.
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - key
                    - name
                    type: object
                  encryption:
                    description: Server-side encryption of the segments. Only for s3:// stores.
                    nullable: true
                    properties:
                      kmsKeyId:
                        description: 'With mode KMS: the ID, alias or ARN of the key. If unset: the default key of the store.'
                        maxLength: 2048
                        nullable: true
                        pattern: ^[!-~]+$
                        type: string
                      mode:
                        description: 'S3: the store manages the keys (SSE-S3). KMS: a key management service does (SSE-KMS).'
                        enum:
                        - S3
                        - KMS
                        type: string
                    required:
                    - mode
                    type: object
                    x-kubernetes-validations:
                    - message: encryption.kmsKeyId requires encryption.mode KMS
                      rule: '!has(self.kmsKeyId) || self.mode == ''KMS'''
                  endpoint:
                    description: 'URL of an S3-compatible store. If unset: Amazon S3.'
                    maxLength: 2048
                    nullable: true
                    pattern: ^https?://[^\s]+$
                    type: string
                  excludedConversations:
                    description: IDs of conversations whose messages are never offloaded automatically.
                    items:
                      maxLength: 256
                      minLength: 1
                      type: string
                    maxItems: 1000
                    type: array
                  hotShardSizeMax:
                    description: |-
                      Maximum size of a shard's state on a node's volume. In larger shards, messages are offloaded
                      at the minimum age. If unset, only the age counts.
                    maxLength: 24
                    nullable: true
                    pattern: ^[0-9]{1,15}(\.[0-9]{1,3})?(Ki|Mi|Gi|Ti|Pi|k|M|G|T|P)?$
                    type: string
                  offloadAfter:
                    default: 7776000s
                    description: |-
                      Age at which messages are offloaded. The nodes require at least 168h, and at least
                      config.clients.inbox_ttl (default 720h).
                    maxLength: 24
                    pattern: ^([0-9]{1,4}d|[0-9]{1,9}s|[0-9]{1,6}(m|h))([0-9]{1,9}s|[0-9]{1,6}(m|h))*$
                    type: string
                    x-kubernetes-validations:
                    - message: spec.cold.offloadAfter must be at least 24h
                      rule: '((self.contains(''d'') ? int(self.find(''^[0-9]+'')) * 86400 : 0) + (self.endsWith(''d'') ? 0 : duration(self.find(''[^d]*$'')).getSeconds())) >= 86400'
                  offloadAfterByKind:
                    description: 'Overrides offloadAfter for some kinds of conversations: an age, or never.'
                    nullable: true
                    properties:
                      broadcast:
                        description: Broadcasts.
                        maxLength: 24
                        nullable: true
                        pattern: ^(never|([0-9]{1,4}d|[0-9]{1,9}s|[0-9]{1,6}(m|h))([0-9]{1,9}s|[0-9]{1,6}(m|h))*)$
                        type: string
                        x-kubernetes-validations:
                        - message: spec.cold.offloadAfterByKind.broadcast must be at least 24h, or never
                          rule: 'self == ''never'' || ((self.contains(''d'') ? int(self.find(''^[0-9]+'')) * 86400 : 0) + (self.endsWith(''d'') ? 0 : duration(self.find(''[^d]*$'')).getSeconds())) >= 86400'
                      channel:
                        description: Channels.
                        maxLength: 24
                        nullable: true
                        pattern: ^(never|([0-9]{1,4}d|[0-9]{1,9}s|[0-9]{1,6}(m|h))([0-9]{1,9}s|[0-9]{1,6}(m|h))*)$
                        type: string
                        x-kubernetes-validations:
                        - message: spec.cold.offloadAfterByKind.channel must be at least 24h, or never
                          rule: 'self == ''never'' || ((self.contains(''d'') ? int(self.find(''^[0-9]+'')) * 86400 : 0) + (self.endsWith(''d'') ? 0 : duration(self.find(''[^d]*$'')).getSeconds())) >= 86400'
                      direct:
                        description: Direct conversations.
                        maxLength: 24
                        nullable: true
                        pattern: ^(never|([0-9]{1,4}d|[0-9]{1,9}s|[0-9]{1,6}(m|h))([0-9]{1,9}s|[0-9]{1,6}(m|h))*)$
                        type: string
                        x-kubernetes-validations:
                        - message: spec.cold.offloadAfterByKind.direct must be at least 24h, or never
                          rule: 'self == ''never'' || ((self.contains(''d'') ? int(self.find(''^[0-9]+'')) * 86400 : 0) + (self.endsWith(''d'') ? 0 : duration(self.find(''[^d]*$'')).getSeconds())) >= 86400'
                      group:
                        description: Groups.
                        maxLength: 24
                        nullable: true
                        pattern: ^(never|([0-9]{1,4}d|[0-9]{1,9}s|[0-9]{1,6}(m|h))([0-9]{1,9}s|[0-9]{1,6}(m|h))*)$
                        type: string
                        x-kubernetes-validations:
                        - message: spec.cold.offloadAfterByKind.group must be at least 24h, or never
                          rule: 'self == ''never'' || ((self.contains(''d'') ? int(self.find(''^[0-9]+'')) * 86400 : 0) + (self.endsWith(''d'') ? 0 : duration(self.find(''[^d]*$'')).getSeconds())) >= 86400'
                      support:
                        description: Support conversations of customers.
                        maxLength: 24
                        nullable: true
                        pattern: ^(never|([0-9]{1,4}d|[0-9]{1,9}s|[0-9]{1,6}(m|h))([0-9]{1,9}s|[0-9]{1,6}(m|h))*)$
                        type: string
                        x-kubernetes-validations:
                        - message: spec.cold.offloadAfterByKind.support must be at least 24h, or never
                          rule: 'self == ''never'' || ((self.contains(''d'') ? int(self.find(''^[0-9]+'')) * 86400 : 0) + (self.endsWith(''d'') ? 0 : duration(self.find(''[^d]*$'')).getSeconds())) >= 86400'
                      team:
                        description: Support teams.
                        maxLength: 24
                        nullable: true
                        pattern: ^(never|([0-9]{1,4}d|[0-9]{1,9}s|[0-9]{1,6}(m|h))([0-9]{1,9}s|[0-9]{1,6}(m|h))*)$
                        type: string
                        x-kubernetes-validations:
                        - message: spec.cold.offloadAfterByKind.team must be at least 24h, or never
                          rule: 'self == ''never'' || ((self.contains(''d'') ? int(self.find(''^[0-9]+'')) * 86400 : 0) + (self.endsWith(''d'') ? 0 : duration(self.find(''[^d]*$'')).getSeconds())) >= 86400'
                    type: object
                  region:
                    description: 'Region of an S3 bucket. If unset: the region of the Pods'' identity, or us-east-1.'
                    maxLength: 63
                    minLength: 1
                    nullable: true
                    type: string
                  secret:
                    description: |-
                      Secret with the credentials, under their usual names: AWS_ACCESS_KEY_ID and
                      AWS_SECRET_ACCESS_KEY, GOOGLE_SERVICE_ACCOUNT_KEY, or AZURE_STORAGE_ACCOUNT_NAME and
                      AZURE_STORAGE_ACCOUNT_KEY. The nodes use changed keys without a restart. If unset, the
                      Pods use the identity of their ServiceAccount: see podTemplate.serviceAccountName.
                    nullable: true
                    properties:
                      name:
                        description: Name of the Secret.
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - name
                    type: object
                  store:
                    description: 'Bucket and prefix: s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX.'
                    maxLength: 1024
                    pattern: ^(s3|gs|az)://[A-Za-z0-9][A-Za-z0-9._-]*(/[A-Za-z0-9._=-]+)*/?$
                    type: string
                required:
                - store
                type: object
                x-kubernetes-validations:
                - message: spec.cold.encryption requires an s3:// store; set the key of other stores on their bucket
                  rule: '!has(self.encryption) || self.store.startsWith(''s3://'')'
              config:
                default: {}
                description: |-
                  Additional settings of the nodes, by section, as in docs/reference/configuration.md. A change restarts
                  the nodes one by one. If a node rejects the settings, the rollout stops.
                properties:
                  abandonedStores:
                    description: |-
                      Former stores of spec.cold or spec.media whose files are LOST or no longer wanted, exactly as
                      the condition Stalled names them. The cluster then accepts another store without these files,
                      or none.
                    items:
                      maxLength: 4096
                      minLength: 1
                      type: string
                    maxItems: 4
                    type: array
                  audit:
                    description: 'Section [audit]: the audit log, for example retention: 90d.'
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  clients:
                    description: 'Section [clients]: client connections and limits.'
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  clock:
                    description: 'Section [clock]: bounds for the wall clock.'
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  cold:
                    description: 'Section [cold]: tuning of the cold tier. It applies if spec.cold is set, which overrides it.'
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  disk:
                    description: 'Section [disk]: the disk reserve.'
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  log:
                    description: 'Section [log]: the Raft log.'
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  logging:
                    description: 'Section [logging]: log output.'
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  raft:
                    description: 'Section [raft]: replication.'
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  search:
                    description: 'Section [search]: tuning of the index. It applies while spec.search is enabled.'
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  store:
                    description: 'Section [store]: the state store.'
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  tracing:
                    description: 'Section [tracing]: traces of messages for an OpenTelemetry collector.'
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  workerThreads:
                    description: Threads that run a node's tasks; 0 is one for each core.
                    format: uint32
                    maximum: 1024.0
                    minimum: 0.0
                    nullable: true
                    type: integer
                type: object
              console:
                description: The web console; {} turns it on. If unset, the nodes serve none.
                nullable: true
                properties:
                  oidc:
                    description: |-
                      Identity provider at which people sign in. If unset, they need 'kubectl carillon console' or
                      an API key with console_roles.
                    nullable: true
                    properties:
                      ca:
                        description: Certificates of private CAs (PEM) that the nodes trust for it, besides the public ones.
                        nullable: true
                        properties:
                          key:
                            description: Key within the Secret.
                            maxLength: 253
                            minLength: 1
                            type: string
                          name:
                            description: Name of the Secret.
                            maxLength: 253
                            minLength: 1
                            type: string
                        required:
                        - key
                        - name
                        type: object
                      clientId:
                        description: ID of the console at the provider.
                        maxLength: 255
                        minLength: 1
                        type: string
                      clientSecret:
                        description: 'Secret of the console at the provider. If unset: the console is a public client.'
                        nullable: true
                        properties:
                          key:
                            description: Key within the Secret.
                            maxLength: 253
                            minLength: 1
                            type: string
                          name:
                            description: Name of the Secret.
                            maxLength: 253
                            minLength: 1
                            type: string
                        required:
                        - key
                        - name
                        type: object
                      issuer:
                        description: The iss of its tokens. The nodes find its endpoints by OpenID Connect Discovery.
                        maxLength: 255
                        pattern: ^https://[^\s@]+$
                        type: string
                      nameClaim:
                        description: 'Claim that names a person in the audit log. If unset: email.'
                        maxLength: 255
                        minLength: 1
                        nullable: true
                        type: string
                      rolesClaim:
                        description: 'Claim with the values that spec.console.roles maps. If unset: groups.'
                        maxLength: 255
                        minLength: 1
                        nullable: true
                        type: string
                      scopes:
                        description: 'Scopes to ask for besides openid. If unset: profile and email.'
                        items:
                          maxLength: 255
                          minLength: 1
                          type: string
                        maxItems: 16
                        nullable: true
                        type: array
                      userClaim:
                        description: 'Claim with the user ID of an agent. If unset: sub.'
                        maxLength: 255
                        minLength: 1
                        nullable: true
                        type: string
                      userPrefix:
                        description: 'Text before the user IDs of agents: a name and a colon. If unset: none.'
                        maxLength: 32
                        nullable: true
                        pattern: ^([A-Za-z0-9._-]+:)?$
                        type: string
                    required:
                    - clientId
                    - issuer
                    type: object
                  roles:
                    description: Roles of the people who sign in at the identity provider. Roles add up.
                    items:
                      description: Gives a role to each person whose rolesClaim has one of the values.
                      properties:
                        role:
                          description: |-
                            Viewer sees the cluster, and Admin changes it. Developer inspects users and deliveries.
                            Moderator decides reports. Agent answers customers. Auditor reads the audit log.
                          enum:
                          - Viewer
                          - Admin
                          - Developer
                          - Moderator
                          - Agent
                          - Auditor
                          type: string
                        values:
                          description: Values of the claim, such as names of groups.
                          items:
                            maxLength: 255
                            minLength: 1
                            type: string
                          maxItems: 32
                          minItems: 1
                          type: array
                      required:
                      - role
                      - values
                      type: object
                    maxItems: 6
                    type: array
                    x-kubernetes-list-map-keys:
                    - role
                    x-kubernetes-list-type: map
                  sessionTtl:
                    description: 'How long a session lasts, from 1s to 24h. If unset: the node''s default.'
                    maxLength: 24
                    nullable: true
                    pattern: ^([0-9]{1,4}d|[0-9]{1,9}s|[0-9]{1,6}(m|h))([0-9]{1,9}s|[0-9]{1,6}(m|h))*$
                    type: string
                  url:
                    description: |-
                      Address of the console in browsers, such as https://console.example.com, without a path.
                      Required for oidc, and behind a proxy that changes the header Host.
                    maxLength: 255
                    nullable: true
                    pattern: ^https://[a-z0-9.-]+(:[0-9]{1,5})?$
                    type: string
                type: object
                x-kubernetes-validations:
                - message: 'spec.console.oidc needs spec.console.url: the identity provider sends people back to this address'
                  rule: '!has(self.oidc) || has(self.url)'
                - message: 'spec.console.roles must be set together with spec.console.oidc: a person without a role has no access'
                  rule: has(self.oidc) == (has(self.roles) && size(self.roles) > 0)
                - message: spec.console.url must omit the default port (443), as browsers do
                  rule: '!has(self.url) || !self.url.endsWith('':443'')'
                - message: spec.console.sessionTtl must be from 1s to 24h
                  rule: '!has(self.sessionTtl) || (((self.sessionTtl.contains(''d'') ? int(self.sessionTtl.find(''^[0-9]+'')) * 86400 : 0) + (self.sessionTtl.endsWith(''d'') ? 0 : duration(self.sessionTtl.find(''[^d]*$'')).getSeconds())) >= 1 && ((self.sessionTtl.contains(''d'') ? int(self.sessionTtl.find(''^[0-9]+'')) * 86400 : 0) + (self.sessionTtl.endsWith(''d'') ? 0 : duration(self.sessionTtl.find(''[^d]*$'')).getSeconds())) <= 86400)'
              deletionPolicy:
                default: Retain
                description: |-
                  What happens to the volumes when the ImCluster is deleted. Volumes of removed or
                  replaced nodes are always deleted, once the cluster has their data elsewhere.
                enum:
                - Retain
                - Delete
                type: string
              failureReplacement:
                default:
                  after: 600s
                  maxAtOnce: 1
                description: When the operator marks an unreachable node as lost and replaces it.
                properties:
                  after:
                    default: 600s
                    description: |-
                      How long a node must be unreachable before its replicas are rebuilt on a new node with a new
                      volume. Its shards get new leaders within two seconds in any case.
                    maxLength: 24
                    pattern: ^([0-9]{1,4}d|[0-9]{1,9}s|[0-9]{1,6}(m|h))([0-9]{1,9}s|[0-9]{1,6}(m|h))*$
                    type: string
                    x-kubernetes-validations:
                    - message: spec.failureReplacement.after must be from 30s to 168h
                      rule: '((self.contains(''d'') ? int(self.find(''^[0-9]+'')) * 86400 : 0) + (self.endsWith(''d'') ? 0 : duration(self.find(''[^d]*$'')).getSeconds())) >= 30 && ((self.contains(''d'') ? int(self.find(''^[0-9]+'')) * 86400 : 0) + (self.endsWith(''d'') ? 0 : duration(self.find(''[^d]*$'')).getSeconds())) <= 604800'
                  maxAtOnce:
                    default: 1
                    description: |-
                      Maximum number of nodes that are lost and not yet replaced. If more nodes are unreachable,
                      the operator waits: a failure of the network or of a zone is more likely then. 0: the operator
                      replaces a node only after you have marked it as lost with 'carillon admin mark-lost'.
                    format: uint32
                    maximum: 100.0
                    minimum: 0.0
                    type: integer
                type: object
              hibernated:
                default: false
                description: |-
                  Stops all Pods, and keeps the volumes, Secrets and Services. Set it back to false to start
                  the same cluster again. Other changes of the spec wait until then.
                type: boolean
              image:
                description: |-
                  Image with tag or digest. Its own release counts, whatever version says. If unset: the
                  operator's image repository (option --image-repository) with the version as the tag. A change
                  restarts the nodes one by one.
                maxLength: 512
                minLength: 1
                nullable: true
                type: string
              media:
                description: Object store for uploaded files. If unset, clients cannot upload files.
                nullable: true
                properties:
                  ca:
                    description: Private CAs of the store, in PEM. The nodes also trust the public ones.
                    nullable: true
                    properties:
                      key:
                        description: Key within the Secret.
                        maxLength: 253
                        minLength: 1
                        type: string
                      name:
                        description: Name of the Secret.
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - key
                    - name
                    type: object
                  deleteRestoredFiles:
                    description: |-
                      In a restored cluster: also delete the files that were uploaded to its source. Set it only
                      if the source no longer uses this bucket and prefix.
                    nullable: true
                    type: boolean
                  encryption:
                    description: |-
                      Server-side encryption of the files. Browsers then send its headers, which the CORS rule of
                      the bucket must allow.
                    nullable: true
                    properties:
                      kmsKeyId:
                        description: 'With mode KMS: the ID, alias or ARN of the key. If unset: the default key of the store.'
                        maxLength: 2048
                        nullable: true
                        pattern: ^[!-~]+$
                        type: string
                      mode:
                        description: 'S3: the store manages the keys (SSE-S3). KMS: a key management service does (SSE-KMS).'
                        enum:
                        - S3
                        - KMS
                        type: string
                    required:
                    - mode
                    type: object
                    x-kubernetes-validations:
                    - message: encryption.kmsKeyId requires encryption.mode KMS
                      rule: '!has(self.kmsKeyId) || self.mode == ''KMS'''
                  endpoint:
                    description: 'URL of an S3-compatible store. Clients must be able to reach it, too. If unset: Amazon S3.'
                    maxLength: 2048
                    nullable: true
                    pattern: ^https?://[^\s]+$
                    type: string
                  maxUploadSize:
                    default: 100Mi
                    description: Maximum size of a file, up to 5Gi.
                    maxLength: 24
                    pattern: ^[0-9]{1,15}(\.[0-9]{1,3})?(Ki|Mi|Gi|Ti|Pi|k|M|G|T|P)?$
                    type: string
                    x-kubernetes-validations:
                    - message: spec.media.maxUploadSize must be from 1 to 5Gi
                      rule: quantity(self).compareTo(quantity('1')) >= 0 && quantity(self).compareTo(quantity('5Gi')) <= 0
                  maxUploadSizePerDay:
                    description: |-
                      Maximum size of all files that a user uploads in a day: at least maxUploadSize, or 0 for no
                      limit. If unset: 20 times maxUploadSize.
                    maxLength: 24
                    nullable: true
                    pattern: ^[0-9]{1,15}(\.[0-9]{1,3})?(Ki|Mi|Gi|Ti|Pi|k|M|G|T|P)?$
                    type: string
                  orphanTtl:
                    default: 86400s
                    description: Time after which a file is deleted that no message refers to.
                    maxLength: 24
                    pattern: ^([0-9]{1,4}d|[0-9]{1,9}s|[0-9]{1,6}(m|h))([0-9]{1,9}s|[0-9]{1,6}(m|h))*$
                    type: string
                  region:
                    description: 'Region of the bucket. If unset: the region of the Pods'' identity, or us-east-1.'
                    maxLength: 63
                    minLength: 1
                    nullable: true
                    type: string
                  retention:
                    description: |-
                      Time after which a file is deleted that a message refers to, counted from the first
                      reference. If unset: never.
                    maxLength: 24
                    nullable: true
                    pattern: ^([0-9]{1,4}d|[0-9]{1,9}s|[0-9]{1,6}(m|h))([0-9]{1,9}s|[0-9]{1,6}(m|h))*$
                    type: string
                  secret:
                    description: |-
                      Secret with the keys AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. The nodes use changed keys
                      without a restart. If unset, the Pods use the identity of their ServiceAccount: see
                      podTemplate.serviceAccountName.
                    nullable: true
                    properties:
                      name:
                        description: Name of the Secret.
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - name
                    type: object
                  store:
                    description: 'Bucket and prefix: s3://BUCKET/PREFIX.'
                    maxLength: 1024
                    pattern: ^s3://[A-Za-z0-9][A-Za-z0-9._-]*(/[A-Za-z0-9._=-]+)*/?$
                    type: string
                  types:
                    description: 'Allowed MIME types, such as application/pdf or image/*. If unset: all.'
                    items:
                      maxLength: 255
                      pattern: ^[^\s/]+/[^\s/]+$
                      type: string
                    maxItems: 64
                    type: array
                  urlTtl:
                    default: 900s
                    description: Lifetime of upload and download URLs, from 1s to 168h.
                    maxLength: 24
                    pattern: ^([0-9]{1,4}d|[0-9]{1,9}s|[0-9]{1,6}(m|h))([0-9]{1,9}s|[0-9]{1,6}(m|h))*$
                    type: string
                    x-kubernetes-validations:
                    - message: spec.media.urlTtl must be from 1s to 168h
                      rule: '((self.contains(''d'') ? int(self.find(''^[0-9]+'')) * 86400 : 0) + (self.endsWith(''d'') ? 0 : duration(self.find(''[^d]*$'')).getSeconds())) >= 1 && ((self.contains(''d'') ? int(self.find(''^[0-9]+'')) * 86400 : 0) + (self.endsWith(''d'') ? 0 : duration(self.find(''[^d]*$'')).getSeconds())) <= 604800'
                required:
                - store
                type: object
                x-kubernetes-validations:
                - message: 'spec.media.orphanTtl must be at least spec.media.urlTtl: a client may send a file until its URL expires'
                  rule: '((self.orphanTtl.contains(''d'') ? int(self.orphanTtl.find(''^[0-9]+'')) * 86400 : 0) + (self.orphanTtl.endsWith(''d'') ? 0 : duration(self.orphanTtl.find(''[^d]*$'')).getSeconds())) >= ((self.urlTtl.contains(''d'') ? int(self.urlTtl.find(''^[0-9]+'')) * 86400 : 0) + (self.urlTtl.endsWith(''d'') ? 0 : duration(self.urlTtl.find(''[^d]*$'')).getSeconds()))'
                - message: spec.media.retention must be at least spec.media.orphanTtl; leave it unset to keep files without limit
                  rule: '!has(self.retention) || ((self.retention.contains(''d'') ? int(self.retention.find(''^[0-9]+'')) * 86400 : 0) + (self.retention.endsWith(''d'') ? 0 : duration(self.retention.find(''[^d]*$'')).getSeconds())) >= ((self.orphanTtl.contains(''d'') ? int(self.orphanTtl.find(''^[0-9]+'')) * 86400 : 0) + (self.orphanTtl.endsWith(''d'') ? 0 : duration(self.orphanTtl.find(''[^d]*$'')).getSeconds()))'
                - message: spec.media.maxUploadSizePerDay must be 0, or at least maxUploadSize
                  rule: '!has(self.maxUploadSizePerDay) || quantity(self.maxUploadSizePerDay).compareTo(quantity(''0'')) == 0 || quantity(self.maxUploadSizePerDay).compareTo(quantity(self.maxUploadSize)) >= 0'
              monitoring:
                default:
                  enabled: true
                description: Prometheus monitoring.
                properties:
                  enabled:
                    default: true
                    description: |-
                      Creates a PodMonitor if its API exists, which means that the Prometheus operator is
                      installed.
                    type: boolean
                  labels:
                    additionalProperties:
                      type: string
                    description: Labels of the PodMonitor, for the selector of your Prometheus.
                    maxProperties: 32
                    type: object
                type: object
              networkPolicy:
                default:
                  enabled: true
                description: Network access to the nodes.
                properties:
                  enabled:
                    default: true
                    description: |-
                      Creates a NetworkPolicy. Nodes can reach each other, and only the operator reaches the admin
                      port. The client port, the metrics, and the ports of spec.web and spec.console are open to all.
                    type: boolean
                type: object
              nodes:
                default: 3
                description: |-
                  Desired number of nodes. New nodes join and get their share of the replicas. To remove
                  nodes, the operator first moves their replicas elsewhere (see scaleIn); until then you can
                  restore the old number.
                format: uint32
                maximum: 100.0
                minimum: 1.0
                type: integer
              paused:
                default: false
                description: |-
                  Pauses the operator for this cluster. The cluster continues to serve and to repair its
                  shards, but lost Pods are not recreated. A rollback still cancels the finalization of an
                  upgrade.
                type: boolean
              placement:
                description: Automatic splitting, leader zones, rebalancing, and rules for single conversations or users.
                nullable: true
                properties:
                  preferredLeaderZones:
                    description: |-
                      Zones that should lead the shards, best first. A shard is led in the first one in which it
                      has a healthy replica. A zone that you add must have a member. If unset: any zone.
                    items:
                      maxLength: 63
                      minLength: 1
                      type: string
                    maxItems: 8
                    type: array
                  rebalancing:
                    description: Limits of the moves of replicas.
                    nullable: true
                    properties:
                      maxMoves:
                        description: 'Concurrent moves in the cluster. If unset: 4.'
                        format: uint32
                        maximum: 64.0
                        minimum: 1.0
                        nullable: true
                        type: integer
                      maxMovesPerNode:
                        description: 'Concurrent moves that a node takes part in. If unset: 2, or 1 if maxMoves is 1.'
                        format: uint32
                        maximum: 64.0
                        minimum: 1.0
                        nullable: true
                        type: integer
                      paused:
                        description: |-
                          True: no replica moves only to even out the nodes. Repairs and the moves that the spec
                          requires continue. If unset: false.
                        nullable: true
                        type: boolean
                      rate:
                        description: |-
                          Bytes per second that a node sends for all its moves, repairs included. In whole Ki, Mi or
                          Gi, from 100Ki to 9Gi. If unset: 64Mi.
                        maxLength: 8
                        nullable: true
                        pattern: ^([1-9][0-9]{2,5}Ki|[1-9][0-9]{0,3}Mi|[1-9]Gi)$
                        type: string
                    type: object
                    x-kubernetes-validations:
                    - message: spec.placement.rebalancing.maxMovesPerNode needs a maxMoves that is at least as high
                      rule: '!has(self.maxMovesPerNode) || (has(self.maxMoves) && self.maxMovesPerNode <= self.maxMoves)'
                  rules:
                    description: Rules for the shards of single conversations and users.
                    items:
                      description: A rule for the shard that has a conversation or a user.
                      properties:
                        conversation:
                          description: ID of the conversation whose timeline and members the rule places.
                          maxLength: 320
                          minLength: 1
                          nullable: true
                          type: string
                        exclusive:
                          default: false
                          description: Moves the replicas of all other shards off the members.
                          type: boolean
                        isolate:
                          default: false
                          description: Splits the shard, so that the slot of the conversation or user has a shard of its own.
                          type: boolean
                        members:
                          description: |-
                            Names of the members for the shard's replicas and its leader. If they are fewer than the
                            replicas, the others go to any members. The rule follows a member to its successor; see
                            status.ruleMembers.
                          items:
                            maxLength: 48
                            type: string
                          maxItems: 16
                          type: array
                        name:
                          description: Name of the rule.
                          maxLength: 63
                          pattern: ^[A-Za-z0-9._-]+$
                          type: string
                        user:
                          description: ID of the user whose inbox and conversation list the rule places.
                          maxLength: 320
                          minLength: 1
                          nullable: true
                          type: string
                      required:
                      - name
                      type: object
                      x-kubernetes-validations:
                      - message: 'spec.placement.rules: a rule needs either conversation or user'
                        rule: has(self.conversation) != has(self.user)
                      - message: 'spec.placement.rules: a rule needs members, unless it only isolates'
                        rule: (has(self.members) && size(self.members) > 0) || (self.isolate && !self.exclusive)
                    maxItems: 32
                    type: array
                    x-kubernetes-list-map-keys:
                    - name
                    x-kubernetes-list-type: map
                  splitting:
                    description: Automatic splitting of large or busy shards.
                    nullable: true
                    properties:
                      commandsPerSecond:
                        description: |-
                          A shard that applies more commands per second for about a minute is split; 0: never. If
                          unset: 50000.
                        format: uint32
                        maximum: 1000000.0
                        minimum: 0.0
                        nullable: true
                        type: integer
                      maxShards:
                        description: 'With this many shards, none is split for its size or load. If unset: 4095.'
                        format: uint32
                        maximum: 4095.0
                        minimum: 1.0
                        nullable: true
                        type: integer
                      size:
                        description: 'A larger shard is split. In whole Gi or Ti; 0Gi: never. If unset: 32Gi.'
                        maxLength: 8
                        nullable: true
                        pattern: ^([0-9]{1,6}Gi|[0-9]{1,3}Ti)$
                        type: string
                    type: object
                    x-kubernetes-validations:
                    - message: spec.placement.splitting.commandsPerSecond must be 0, or at least 100
                      rule: '!has(self.commandsPerSecond) || self.commandsPerSecond == 0 || self.commandsPerSecond >= 100'
                type: object
                x-kubernetes-validations:
                - message: spec.placement.preferredLeaderZones must list each zone once
                  rule: '!has(self.preferredLeaderZones) || self.preferredLeaderZones.all(zone, size(self.preferredLeaderZones.filter(other, other == zone)) == 1)'
              podTemplate:
                default:
                  terminationGracePeriodSeconds: 90
                description: Additional fields of the nodes' Pods. A change restarts the nodes one by one.
                properties:
                  affinity:
                    description: Affinity, as in a Pod.
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  annotations:
                    additionalProperties:
                      type: string
                    description: Additional annotations. A change restarts the nodes one by one; use it to request a restart.
                    maxProperties: 32
                    type: object
                  env:
                    description: Environment variables of the node's container. They replace the operator's of the same name.
                    items:
                      properties:
                        name:
                          description: Unique in this list. All other fields are as in a Pod.
                          maxLength: 512
                          type: string
                      required:
                      - name
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    maxItems: 32
                    type: array
                    x-kubernetes-list-map-keys:
                    - name
                    x-kubernetes-list-type: map
                  imagePullSecrets:
                    description: Secrets of type kubernetes.io/dockerconfigjson for pulling the images.
                    items:
                      description: A Secret in the namespace of the ImCluster.
                      properties:
                        name:
                          description: Name of the Secret.
                          maxLength: 253
                          minLength: 1
                          type: string
                      required:
                      - name
                      type: object
                    maxItems: 8
                    type: array
                  initContainers:
                    description: Init containers, as in a Pod.
                    items:
                      properties:
                        name:
                          description: Unique in this list. All other fields are as in a Pod.
                          maxLength: 512
                          type: string
                      required:
                      - name
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    maxItems: 32
                    type: array
                    x-kubernetes-list-map-keys:
                    - name
                    x-kubernetes-list-type: map
                  labels:
                    additionalProperties:
                      type: string
                    description: Additional labels.
                    maxProperties: 32
                    type: object
                  nodeSelector:
                    additionalProperties:
                      type: string
                    description: Required labels of the Kubernetes nodes.
                    maxProperties: 32
                    type: object
                  priorityClassName:
                    description: PriorityClass of the Pods.
                    maxLength: 253
                    nullable: true
                    type: string
                  runtimeClassName:
                    description: RuntimeClass of the Pods.
                    maxLength: 253
                    nullable: true
                    type: string
                  securityContext:
                    description: |-
                      Security context, as in a Pod. If it is set, the operator chooses no user and no group. Set
                      it to {} on OpenShift, which assigns them.
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  serviceAccountName:
                    description: |-
                      An existing ServiceAccount for the Pods, for example one with a workload identity for the
                      buckets. If unset, the operator creates one with the name of the ImCluster.
                    maxLength: 253
                    nullable: true
                    pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                    type: string
                  sidecars:
                    description: Containers that run beside the node.
                    items:
                      properties:
                        name:
                          description: Unique in this list. All other fields are as in a Pod.
                          maxLength: 512
                          type: string
                      required:
                      - name
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    maxItems: 32
                    type: array
                    x-kubernetes-list-map-keys:
                    - name
                    x-kubernetes-list-type: map
                  terminationGracePeriodSeconds:
                    default: 90
                    description: |-
                      Maximum time for a Pod to drain and stop, besides moving its devices. The last third, at most
                      30 s, is for stopping. The Pod gets one more second for each 200 streams that its memory limit
                      and config.clients.sessions_max allow.
                    format: uint32
                    maximum: 3600.0
                    minimum: 5.0
                    type: integer
                  tolerations:
                    description: Taints of Kubernetes nodes that the Pods tolerate.
                    items:
                      description: The pod this Toleration is attached to tolerates any taint that matches the triple <key,value,effect> using the matching operator <operator>.
                      properties:
                        effect:
                          description: Effect indicates the taint effect to match. Empty means match all taint effects. When specified, allowed values are NoSchedule, PreferNoSchedule and NoExecute.
                          type: string
                        key:
                          description: Key is the taint key that the toleration applies to. Empty means match all taint keys. If the key is empty, operator must be Exists; this combination means to match all values and all keys.
                          type: string
                        operator:
                          description: Operator represents a key's relationship to the value. Valid operators are Exists and Equal. Defaults to Equal. Exists is equivalent to wildcard for value, so that a pod can tolerate all taints of a particular category.
                          type: string
                        tolerationSeconds:
                          description: TolerationSeconds represents the period of time the toleration (which must be of effect NoExecute, otherwise this field is ignored) tolerates the taint. By default, it is not set, which means tolerate the taint forever (do not evict). Zero and negative values will be treated as 0 (evict immediately) by the system.
                          format: int64
                          type: integer
                        value:
                          description: Value is the taint value the toleration matches to. If the operator is Exists, the value should be empty, otherwise just a regular string.
                          type: string
                      type: object
                    maxItems: 32
                    type: array
                  topologySpreadConstraints:
                    description: |-
                      Further constraints, as in a Pod. One with the topologyKey of the zones or of the hosts
                      replaces the operator's.
                    items:
                      properties:
                        topologyKey:
                          description: Unique in this list. All other fields are as in a Pod.
                          maxLength: 512
                          type: string
                      required:
                      - topologyKey
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    maxItems: 32
                    type: array
                    x-kubernetes-list-map-keys:
                    - topologyKey
                    x-kubernetes-list-type: map
                  volumeMounts:
                    description: Further mounts of the node's container.
                    items:
                      properties:
                        mountPath:
                          description: Unique in this list. All other fields are as in a Pod.
                          maxLength: 512
                          type: string
                      required:
                      - mountPath
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    maxItems: 32
                    type: array
                    x-kubernetes-list-map-keys:
                    - mountPath
                    x-kubernetes-list-type: map
                  volumes:
                    description: Further volumes, as in a Pod.
                    items:
                      properties:
                        name:
                          description: Unique in this list. All other fields are as in a Pod.
                          maxLength: 512
                          type: string
                      required:
                      - name
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    maxItems: 32
                    type: array
                    x-kubernetes-list-map-keys:
                    - name
                    x-kubernetes-list-type: map
                type: object
                x-kubernetes-validations:
                - message: 'spec.podTemplate.labels must not begin with carillon.dev/ or app.kubernetes.io/: the operator sets these'
                  rule: '!has(self.labels) || self.labels.all(key, !key.startsWith(''carillon.dev/'') && !key.startsWith(''app.kubernetes.io/''))'
                - message: 'spec.podTemplate must not have a container named node: that is the node''s'
                  rule: (!has(self.sidecars) || self.sidecars.all(one, one.name != 'node')) && (!has(self.initContainers) || self.initContainers.all(one, one.name != 'node'))
                - message: 'spec.podTemplate.volumes must not use the names of the node''s volumes: data, warm, config, zones, tls, client-tls, auth, webhooks, push, console, media-store, cold-store and backup-store'
                  rule: '!has(self.volumes) || self.volumes.all(one, !(one.name in ["data", "warm", "config", "zones", "tls", "client-tls", "auth", "webhooks", "push", "console", "media-store", "cold-store", "backup-store"]))'
                - message: 'spec.podTemplate.volumeMounts must not be in /etc/carillon or /var/lib/carillon: these have the node''s files'
                  rule: '!has(self.volumeMounts) || self.volumeMounts.all(one, !one.mountPath.startsWith(''/etc/carillon'') && !one.mountPath.startsWith(''/var/lib/carillon''))'
                - message: 'spec.podTemplate.env must not set CARILLON_NODE__ variables or CARILLON_DEV: use spec.config'
                  rule: '!has(self.env) || self.env.all(one, !one.name.startsWith(''CARILLON_NODE__'') && !one.name.startsWith(''CARILLON_DEV''))'
              push:
                description: Push notifications. If unset, the nodes send none.
                nullable: true
                properties:
                  allowedPrivateHosts:
                    description: |-
                      Host names and networks, such as ntfy.chat.svc or 10.1.0.0/16, that push targets may use
                      although their addresses are private. A listed host may also use http://.
                    items:
                      maxLength: 253
                      pattern: ^([A-Za-z0-9._-]+|([0-9.]+|[0-9A-Fa-f:.]*:[0-9A-Fa-f]*:[0-9A-Fa-f:.]*)(/[0-9]{1,3})?)$
                      type: string
                    maxItems: 32
                    type: array
                  apps:
                    description: Apps that use APNs or FCM.
                    items:
                      description: An app with its keys.
                      properties:
                        apns:
                          description: Access to the Apple Push Notification service.
                          nullable: true
                          properties:
                            key:
                              description: 'The signing key from Apple: the content of its .p8 file.'
                              properties:
                                key:
                                  description: Key within the Secret.
                                  maxLength: 253
                                  minLength: 1
                                  type: string
                                name:
                                  description: Name of the Secret.
                                  maxLength: 253
                                  minLength: 1
                                  type: string
                              required:
                              - key
                              - name
                              type: object
                            keyId:
                              description: 'ID of that key: ten upper-case letters and digits.'
                              maxLength: 10
                              pattern: ^[A-Z0-9]{10}$
                              type: string
                            teamId:
                              description: 'ID of your team at Apple: ten upper-case letters and digits.'
                              maxLength: 10
                              pattern: ^[A-Z0-9]{10}$
                              type: string
                          required:
                          - key
                          - keyId
                          - teamId
                          type: object
                        fcm:
                          description: Access to Firebase Cloud Messaging.
                          nullable: true
                          properties:
                            serviceAccount:
                              description: 'The key of a service account of the Firebase project: the content of its JSON file.'
                              properties:
                                key:
                                  description: Key within the Secret.
                                  maxLength: 253
                                  minLength: 1
                                  type: string
                                name:
                                  description: Name of the Secret.
                                  maxLength: 253
                                  minLength: 1
                                  type: string
                              required:
                              - key
                              - name
                              type: object
                          required:
                          - serviceAccount
                          type: object
                        id:
                          description: Bundle ID or package name, such as com.example.chat. Clients name it in their push targets.
                          maxLength: 255
                          pattern: ^[A-Za-z0-9][A-Za-z0-9._-]*$
                          type: string
                      required:
                      - id
                      type: object
                      x-kubernetes-validations:
                      - message: 'spec.push.apps: an app needs apns, fcm, or both'
                        rule: has(self.apns) || has(self.fcm)
                    maxItems: 32
                    type: array
                    x-kubernetes-list-map-keys:
                    - id
                    x-kubernetes-list-type: map
                  ca:
                    description: Certificates of private CAs (PEM) that the nodes trust for providers, besides the public ones.
                    nullable: true
                    properties:
                      key:
                        description: Key within the Secret.
                        maxLength: 253
                        minLength: 1
                        type: string
                      name:
                        description: Name of the Secret.
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - key
                    - name
                    type: object
                  delay:
                    description: |-
                      How long a message must stay unread before it notifies, at most 1h. If unset: the node's
                      default.
                    maxLength: 24
                    nullable: true
                    pattern: ^([0-9]{1,4}d|[0-9]{1,9}s|[0-9]{1,6}(m|h))([0-9]{1,9}s|[0-9]{1,6}(m|h))*$
                    type: string
                  delayWhileActive:
                    description: |-
                      The delay while another device of the user is active, at most 1h. If unset: the node's
                      default.
                    maxLength: 24
                    nullable: true
                    pattern: ^([0-9]{1,4}d|[0-9]{1,9}s|[0-9]{1,6}(m|h))([0-9]{1,9}s|[0-9]{1,6}(m|h))*$
                    type: string
                  sendsPerSecond:
                    description: |-
                      Maximum number of notifications that each node sends in a second. If unset: the node's
                      default.
                    format: uint32
                    maximum: 1000000.0
                    minimum: 1.0
                    nullable: true
                    type: integer
                  web:
                    description: Web Push for browsers, and UnifiedPush. If unset, clients cannot use them.
                    nullable: true
                    properties:
                      key:
                        description: |-
                          Private key of the curve P-256 (PEM). If unset, the operator creates one in the Secret
                          NAME-vapid, which stays as long as the volumes. After a change of the key, each browser must
                          subscribe again.
                        nullable: true
                        properties:
                          key:
                            description: Key within the Secret.
                            maxLength: 253
                            minLength: 1
                            type: string
                          name:
                            description: Name of the Secret.
                            maxLength: 253
                            minLength: 1
                            type: string
                        required:
                        - key
                        - name
                        type: object
                      subject:
                        description: 'Where providers can reach you: a mailto: or https:// URL at a public domain.'
                        maxLength: 255
                        pattern: ^(mailto:[^\s@]+@|https://)[^\s./:]+\.[^\s]+$
                        type: string
                    required:
                    - subject
                    type: object
                type: object
              replicationFactor:
                default: 3
                description: |-
                  Replicas of each shard, an odd number. With 3, the cluster survives the loss of one node,
                  with 5 of two. 1 is only for tests: a lost volume is lost data. A change restarts no
                  node: the cluster adds or removes replicas while it serves.
                format: uint32
                maximum: 7.0
                minimum: 1.0
                type: integer
                x-kubernetes-validations:
                - message: 'spec.replicationFactor must be odd: one more replica does not survive more failures'
                  rule: self % 2 == 1
              resources:
                default: {}
                description: |-
                  CPU and memory of each node's container. Without a request or limit, it requests 100m of CPU
                  and 256Mi of memory. The node fits its caches to the memory limit. A change restarts the
                  nodes one by one.
                properties:
                  limits:
                    additionalProperties:
                      x-kubernetes-int-or-string: true
                    description: Maximum amounts by resource.
                    maxProperties: 16
                    type: object
                  requests:
                    additionalProperties:
                      x-kubernetes-int-or-string: true
                    description: Reserved amounts by resource, such as cpu and memory.
                    maxProperties: 16
                    type: object
                type: object
              restore:
                description: Backup from which the cluster starts. If unset, it starts empty.
                nullable: true
                properties:
                  backup:
                    description: |-
                      The backup, CLUSTER/NAME, from status.backup of an ImBackup. If unset: the newest
                      one. Required if the store has backups of several clusters.
                    maxLength: 265
                    nullable: true
                    pattern: ^[0-9A-Za-z-]{1,64}/[0-9A-Za-z-]{1,200}$
                    type: string
                  ledgerStore:
                    description: |-
                      Bucket and prefix of the ledger, if it has moved since the backup. If unset: those that the
                      backup names.
                    maxLength: 255
                    nullable: true
                    pattern: ^(s3|gs|az)://[A-Za-z0-9][A-Za-z0-9._-]*(/[A-Za-z0-9._=-]+)*/?$
                    type: string
                  omitLedger:
                    description: |-
                      Undoes all later erasures, deletions, bans and revocations, for example after a mistaken
                      erasure. Leave it unset for a new standby.
                    nullable: true
                    type: boolean
                  replacesCluster:
                    description: |-
                      Confirms a restore in place: the value of status.clusterId. The operator verifies the
                      backup, and restores it on new volumes. When they serve, it DELETES ALL VOLUMES of the
                      cluster with this ID. Until then you can set spec.restore back. The result has a new ID, so
                      this happens once.
                    maxLength: 64
                    minLength: 1
                    nullable: true
                    type: string
                  store:
                    description: |-
                      Bucket and prefix of the backups: s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or
                      az://CONTAINER/PREFIX.
                    maxLength: 255
                    pattern: ^(s3|gs|az)://[A-Za-z0-9][A-Za-z0-9._-]*(/[A-Za-z0-9._=-]+)*/?$
                    type: string
                  targetTime:
                    description: |-
                      Point in time to restore, such as 2026-12-31T23:59:59Z. Requires a log archive in the store.
                      If unset: the time of the backup. Leave it unset for a new standby.
                    maxLength: 30
                    nullable: true
                    pattern: ^\d{4}-\d{2}-\d{2}T\d{2}:\d{2}:\d{2}(\.\d{1,9})?Z$
                    type: string
                required:
                - store
                type: object
              role:
                default: Primary
                description: |-
                  Primary: the cluster accepts writes. A standby first waits until its source is demoted, and
                  loses nothing. PrimaryByFailover: the same, but a standby does not wait, and LOSES what it
                  cannot get from the log archive. Standby: a new cluster replicates the source in spec.restore,
                  and a primary is demoted. You can set the role back until a standby has taken over, but
                  cannot cancel a failover. A change restarts no node.
                enum:
                - Primary
                - Standby
                - PrimaryByFailover
                type: string
              scaleIn:
                description: Which nodes to remove when spec.nodes is lowered, and when.
                nullable: true
                properties:
                  candidates:
                    default: []
                    description: |-
                      Names of members (NAME-0 and so on) to remove first, in any order. At most 12. Only
                      spec.nodes determines how many members are removed.
                    items:
                      maxLength: 48
                      type: string
                    maxItems: 12
                    type: array
                  stabilizationWindow:
                    default: 900s
                    description: |-
                      Damps a spec.nodes that goes down and up. A single scale-in begins at once, and so does each
                      scale-out. But if spec.nodes rises within this time after a scale-in, the next scale-in waits
                      until the lower number has held for this time. 0s: never wait.
                    maxLength: 24
                    pattern: ^([0-9]{1,4}d|[0-9]{1,9}s|[0-9]{1,6}(m|h))([0-9]{1,9}s|[0-9]{1,6}(m|h))*$
                    type: string
                type: object
              search:
                default:
                  enabled: false
                description: Full-text search in messages.
                properties:
                  attributes:
                    description: |-
                      Attributes of messages by which searches filter and sort. A change restarts the nodes one by
                      one. They then index old messages in the background, and status.problems shows the progress.
                    items:
                      description: A declared attribute of messages.
                      properties:
                        name:
                          description: Its name in the content of a message.
                          maxLength: 64
                          pattern: ^[A-Za-z0-9_.-]+$
                          type: string
                        type:
                          description: |-
                            The nodes reject new values of another type. Keyword: a short text that is compared exactly.
                            Text: searched by its words. Number: a decimal. Time: RFC 3339, or milliseconds since 1970.
                          enum:
                          - Keyword
                          - Text
                          - Number
                          - Time
                          type: string
                      required:
                      - name
                      - type
                      type: object
                    maxItems: 32
                    type: array
                    x-kubernetes-list-map-keys:
                    - name
                    x-kubernetes-list-type: map
                  enabled:
                    default: false
                    description: |-
                      Each node indexes the messages of its replicas, old ones included, on its volume. A change
                      restarts the nodes one by one.
                    type: boolean
                  languages:
                    description: |-
                      Languages in which a word also finds its other forms. Default: English. With an empty list,
                      words match only as they are written. A change has the same effect as one of attributes.
                    items:
                      enum:
                      - Arabic
                      - Armenian
                      - Azerbaijani
                      - Basque
                      - Catalan
                      - Czech
                      - Danish
                      - Dutch
                      - English
                      - Esperanto
                      - Estonian
                      - Finnish
                      - French
                      - German
                      - Greek
                      - Hindi
                      - Hungarian
                      - Indonesian
                      - Irish
                      - Italian
                      - Lithuanian
                      - Nepali
                      - Norwegian
                      - Persian
                      - Polish
                      - Portuguese
                      - Romanian
                      - Russian
                      - Serbian
                      - Sesotho
                      - Spanish
                      - Swedish
                      - Tamil
                      - Turkish
                      - Ukrainian
                      - Yiddish
                      type: string
                    maxItems: 8
                    nullable: true
                    type: array
                type: object
              service:
                default:
                  type: ClusterIP
                description: The Service for clients.
                properties:
                  annotations:
                    additionalProperties:
                      type: string
                    description: Annotations of the Service. Many load balancers are configured with them.
                    maxProperties: 32
                    type: object
                  externalTrafficPolicy:
                    description: |-
                      Local: the nodes see the addresses of clients, and so can tell a flood from other clients. If
                      unset: Cluster.
                    enum:
                    - Cluster
                    - Local
                    - null
                    nullable: true
                    type: string
                  ipFamilyPolicy:
                    description: |-
                      Whether the Service has addresses of IPv4 and of IPv6. If unset: SingleStack, with the first
                      family of the Kubernetes cluster.
                    enum:
                    - SingleStack
                    - PreferDualStack
                    - RequireDualStack
                    - null
                    nullable: true
                    type: string
                  loadBalancerClass:
                    description: |-
                      Implementation of the load balancer. Kubernetes allows no change while the type is
                      LoadBalancer.
                    maxLength: 316
                    minLength: 1
                    nullable: true
                    type: string
                  loadBalancerSourceRanges:
                    description: 'Networks that may connect through the load balancer, such as 192.0.2.0/24. If unset: all.'
                    items:
                      maxLength: 43
                      type: string
                    maxItems: 128
                    type: array
                  perMember:
                    description: |-
                      Gives each member a public name. Clients learn the names, and connect to the node that the
                      cluster chooses for them. A change of the domain restarts the nodes one by one.
                    nullable: true
                    properties:
                      annotations:
                        additionalProperties:
                          type: string
                        description: Annotations of the members' Services. The operator adds the hostname for ExternalDNS.
                        maxProperties: 32
                        type: object
                      domain:
                        description: |-
                          All clients must reach each member at MEMBER.DOMAIN. For clients inside of Kubernetes only,
                          use NAMESPACE.svc.
                        maxLength: 200
                        pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$
                        type: string
                    required:
                    - domain
                    type: object
                  route:
                    description: |-
                      Creates a GRPCRoute and a BackendTLSPolicy for gRPC clients. It needs the Gateway API 1.4 or
                      later. Give it another hostname than spec.web.route: a listener may reject one of the two.
                    nullable: true
                    properties:
                      hostname:
                        description: The name under which clients reach the cluster, such as api.chat.example.com.
                        maxLength: 253
                        pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$
                        type: string
                      parentRefs:
                        description: The Gateways of the route.
                        items:
                          description: A Gateway, or one of its listeners.
                          properties:
                            name:
                              description: Name of the Gateway.
                              maxLength: 253
                              minLength: 1
                              type: string
                            namespace:
                              description: 'Its namespace. If unset: that of the cluster.'
                              maxLength: 63
                              minLength: 1
                              nullable: true
                              type: string
                            sectionName:
                              description: 'Name of the listener. If unset: all that allow the route.'
                              maxLength: 253
                              minLength: 1
                              nullable: true
                              type: string
                          required:
                          - name
                          type: object
                        maxItems: 8
                        minItems: 1
                        type: array
                    required:
                    - hostname
                    - parentRefs
                    type: object
                  type:
                    default: ClusterIP
                    description: |-
                      ClusterIP: reachable only from inside the Kubernetes cluster. NodePort and LoadBalancer:
                      also from outside.
                    enum:
                    - ClusterIP
                    - NodePort
                    - LoadBalancer
                    type: string
                type: object
                x-kubernetes-validations:
                - message: spec.service.type must be LoadBalancer for loadBalancerClass and loadBalancerSourceRanges
                  rule: self.type == 'LoadBalancer' || (!has(self.loadBalancerClass) && !has(self.loadBalancerSourceRanges))
                - message: 'spec.service.perMember needs the type ClusterIP or LoadBalancer: clients use the usual ports'
                  rule: self.type != 'NodePort' || !has(self.perMember)
                - message: spec.service.externalTrafficPolicy needs the type NodePort or LoadBalancer
                  rule: self.type != 'ClusterIP' || !has(self.externalTrafficPolicy)
              shards:
                description: |-
                  Number of shards. After a change, the cluster splits or merges shards while it serves. It has
                  more if shards are too large or too busy (see placement.splitting), or isolated by a rule.
                  With shardsPerNode, it is only a lower bound. If both are unset, a cluster keeps its number, and
                  a new one gets twice the replicationFactor, or more on nodes with more than five cores.
                format: uint32
                maximum: 4095.0
                minimum: 1.0
                nullable: true
                type: integer
              shardsPerNode:
                description: |-
                  Lets the shards grow with the nodes: the cluster splits shards until it has this many for
                  each node that has joined, up to placement.splitting.maxShards. 2 suits most clusters. Fewer
                  nodes or a lower value merge no shards; for that, remove this field and set shards.
                format: uint32
                maximum: 16.0
                minimum: 1.0
                nullable: true
                type: integer
              storage:
                description: The volume of each node.
                properties:
                  annotations:
                    additionalProperties:
                      type: string
                    description: Additional annotations of all volume claims, as with labels.
                    maxProperties: 32
                    type: object
                  autoGrow:
                    description: |-
                      Expands a node's volume automatically when its disk fills. If unset, volumes do not grow
                      automatically.
                    nullable: true
                    properties:
                      maxSize:
                        description: Maximum size of automatic expansion.
                        maxLength: 24
                        pattern: ^[0-9]{1,15}(\.[0-9]{1,3})?(Ki|Mi|Gi|Ti|Pi|k|M|G|T|P)?$
                        type: string
                    required:
                    - maxSize
                    type: object
                  className:
                    description: |-
                      Storage class. If unset: the default class of the Kubernetes cluster. After a change to another
                      class, new members replace the old ones one by one.
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    type: string
                  labels:
                    additionalProperties:
                      type: string
                    description: |-
                      Additional labels of all volume claims, those of the second volumes included. A change also
                      applies to existing claims. Nothing restarts, and labels that others have set stay.
                    maxProperties: 32
                    type: object
                  size:
                    description: |-
                      Size of the volume, such as 100Gi. It can grow without downtime, also when the disk is full,
                      if the storage class allows expansion. If the volumes do not grow, you can set it back, down
                      to status.volumeSize.
                    maxLength: 24
                    pattern: ^[0-9]{1,15}(\.[0-9]{1,3})?(Ki|Mi|Gi|Ti|Pi|k|M|G|T|P)?$
                    type: string
                  warm:
                    description: |-
                      A second, larger and cheaper volume for each node. Rarely read data moves there
                      automatically once the first volume is half full. You can add it later. You can remove it only
                      while no member has such a volume, such as after a mistake in its storage class.
                    nullable: true
                    properties:
                      autoGrow:
                        description: Expands the volume automatically when it fills. If unset, it does not grow automatically.
                        nullable: true
                        properties:
                          maxSize:
                            description: Maximum size of automatic expansion.
                            maxLength: 24
                            pattern: ^[0-9]{1,15}(\.[0-9]{1,3})?(Ki|Mi|Gi|Ti|Pi|k|M|G|T|P)?$
                            type: string
                        required:
                        - maxSize
                        type: object
                      className:
                        description: |-
                          Storage class. If unset: the default class of the Kubernetes cluster. After a change to another
                          class, new members replace the old ones one by one.
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                      size:
                        description: Size of the volume, such as 1Ti. It can grow, and go back down to status.warmVolumeSize.
                        maxLength: 24
                        pattern: ^[0-9]{1,15}(\.[0-9]{1,3})?(Ki|Mi|Gi|Ti|Pi|k|M|G|T|P)?$
                        type: string
                    required:
                    - size
                    type: object
                    x-kubernetes-validations:
                    - message: spec.storage.warm.autoGrow.maxSize must be at least spec.storage.warm.size
                      rule: '!has(self.autoGrow) || quantity(self.autoGrow.maxSize).compareTo(quantity(self.size)) >= 0'
                required:
                - size
                type: object
                x-kubernetes-validations:
                - message: spec.storage.autoGrow.maxSize must be at least spec.storage.size
                  rule: '!has(self.autoGrow) || quantity(self.autoGrow.maxSize).compareTo(quantity(self.size)) >= 0'
                - message: 'spec.storage.labels and spec.storage.annotations must not begin with carillon.dev/, app.kubernetes.io/, pv.kubernetes.io/ or volume.kubernetes.io/: the operator or Kubernetes sets these'
                  rule: (!has(self.labels) || self.labels.all(key, !key.startsWith('carillon.dev/') && !key.startsWith('app.kubernetes.io/') && !key.startsWith('pv.kubernetes.io/') && !key.startsWith('volume.kubernetes.io/'))) && (!has(self.annotations) || self.annotations.all(key, !key.startsWith('carillon.dev/') && !key.startsWith('app.kubernetes.io/') && !key.startsWith('pv.kubernetes.io/') && !key.startsWith('volume.kubernetes.io/')))
              tenantSeparator:
                description: |-
                  Keeps the customers of your application apart: the tenant of a user or group is its ID before
                  this character, which is '.', '_' or '-'. It cannot be added, changed or removed later. With
                  spec.restore, it must be that of the source. If unset, there are no tenants.
                maxLength: 1
                nullable: true
                pattern: ^[._-]$
                type: string
              tls:
                default:
                  rotation:
                    overlap: 600s
                description: Certificates of the nodes.
                properties:
                  extraNames:
                    description: |-
                      Further DNS names and IPv4 addresses in the nodes' certificates, such as that of a load
                      balancer, or NAME-client.NAMESPACE.svc with another cluster domain. Nothing restarts.
                    items:
                      maxLength: 253
                      pattern: ^(\*\.)?[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                      type: string
                    maxItems: 32
                    type: array
                  rotation:
                    default:
                      overlap: 600s
                    description: |-
                      Rotation of the CA. The nodes trust the old and the new CA until all certificates are from
                      the new one. Nothing restarts.
                    properties:
                      overlap:
                        default: 600s
                        description: |-
                          Time for clients to learn the new CA: from its publication in the Secret NAME-ca until the
                          nodes use certificates from it. At most 720h.
                        maxLength: 24
                        pattern: ^([0-9]{1,4}d|[0-9]{1,9}s|[0-9]{1,6}(m|h))([0-9]{1,9}s|[0-9]{1,6}(m|h))*$
                        type: string
                        x-kubernetes-validations:
                        - message: spec.tls.rotation.overlap must be at most 720h
                          rule: '((self.contains(''d'') ? int(self.find(''^[0-9]+'')) * 86400 : 0) + (self.endsWith(''d'') ? 0 : duration(self.find(''[^d]*$'')).getSeconds())) <= 2592000'
                      revision:
                        description: |-
                          Without spec.tls.secret: any text, such as a date. Change it to create a new CA. The
                          operator also creates one a year before the old one expires.
                        maxLength: 63
                        minLength: 1
                        nullable: true
                        type: string
                    type: object
                  secret:
                    description: |-
                      Secret of type kubernetes.io/tls with your CA, which signs the nodes' certificates. A new CA
                      in it starts a rotation; see spec.tls.rotation. If unset, the operator creates a CA for this
                      cluster, and stores it in the Secret NAME-ca.
                    nullable: true
                    properties:
                      name:
                        description: Name of the Secret.
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - name
                    type: object
                  servingCertificate:
                    description: |-
                      Certificate for the public names of the cluster. Clients that use a name that only the
                      nodes' own certificates have, such as status.clientAddress, still see these.
                    nullable: true
                    properties:
                      secret:
                        description: Secret of type kubernetes.io/tls. Nodes reload it without a restart.
                        properties:
                          name:
                            description: Name of the Secret.
                            maxLength: 253
                            minLength: 1
                            type: string
                        required:
                        - name
                        type: object
                    required:
                    - secret
                    type: object
                type: object
                x-kubernetes-validations:
                - message: spec.tls.rotation.revision cannot be used with spec.tls.secret; put a new CA into the Secret to start a rotation
                  rule: '!has(self.secret) || !has(self.rotation) || !has(self.rotation.revision)'
                - message: 'spec.tls.secret cannot be added, changed or removed: nodes with certificates of two CAs do not trust each other'
                  rule: has(self.secret) == has(oldSelf.secret) && (!has(self.secret) || self.secret == oldSelf.secret)
              topology:
                default:
                  repair: true
                  spread: Preferred
                  zoneKey: topology.kubernetes.io/zone
                description: Failure domains, and how the nodes are spread over them.
                properties:
                  nodePool:
                    description: |-
                      Any name for the machines and volumes of the members. After a change, new members replace
                      the old ones one by one, instead of a restart. Change it together with
                      podTemplate.nodeSelector if the volumes cannot follow their Pods.
                    maxLength: 63
                    minLength: 1
                    nullable: true
                    type: string
                  repair:
                    default: true
                    description: |-
                      Replaces a member that shares its zone or its Kubernetes node, if another one is free and a
                      shard would survive more failures with it.
                    type: boolean
                  spread:
                    default: Preferred
                    description: |-
                      Preferred: spread the nodes over zones, but start a node in any zone rather than not at all.
                      Required: leave a new node unscheduled if it would make the zones uneven. A node that has
                      data starts wherever it can; the condition Spread reports the result.
                    enum:
                    - Preferred
                    - Required
                    type: string
                  zoneKey:
                    default: topology.kubernetes.io/zone
                    description: |-
                      Label of the Kubernetes nodes that names their zone. The cluster spreads the replicas of a
                      shard over as many zones as possible.
                    maxLength: 316
                    minLength: 1
                    type: string
                type: object
              updateStrategy:
                default:
                  finalizeAfter: 86400s
                  maxUnavailable: 1
                  minReadyDuration: 10s
                  paused: false
                  progressDeadline: 300s
                description: How changes reach the nodes.
                properties:
                  canary:
                    description: |-
                      Changes one node first and observes it. If unset, the rollout waits only minReadyDuration after
                      the first node. So does a rollback.
                    nullable: true
                    properties:
                      appVersions:
                        description: |-
                          App versions that connect to it, as in the option app of the SDKs. acme-chat/2.1 includes
                          acme-chat/2.1.3.
                        items:
                          maxLength: 128
                          pattern: ^[!-~]+$
                          type: string
                        maxItems: 16
                        type: array
                      percent:
                        description: Percentage of all users who connect to it. Each rollout selects the same users.
                        format: uint32
                        maximum: 100.0
                        minimum: 1.0
                        nullable: true
                        type: integer
                      soak:
                        description: |-
                          How long the first changed node must be ready, without a restart of its container, before
                          the rollout continues.
                        maxLength: 24
                        pattern: ^([0-9]{1,4}d|[0-9]{1,9}s|[0-9]{1,6}(m|h))([0-9]{1,9}s|[0-9]{1,6}(m|h))*$
                        type: string
                      users:
                        description: |-
                          Users who connect to that node while it soaks. If users, appVersions or percent is set, all
                          other clients stay away from it.
                        items:
                          maxLength: 128
                          pattern: ^[!-+.0-~-]+$
                          type: string
                        maxItems: 256
                        type: array
                    required:
                    - soak
                    type: object
                  finalizeAfter:
                    default: 86400s
                    description: |-
                      How long you can roll back an upgrade, from when all nodes run the new release: at most 28d,
                      or never. Then the cluster finalizes the upgrade, which enables the new features and CANNOT
                      BE UNDONE; see status.upgrade. With never, it waits until you set 0s or run 'kubectl carillon
                      admin NAME finalize-upgrade'. A change restarts no node.
                    maxLength: 24
                    pattern: ^(never|([0-9]{1,4}d|[0-9]{1,9}s|[0-9]{1,6}(m|h))([0-9]{1,9}s|[0-9]{1,6}(m|h))*)$
                    type: string
                    x-kubernetes-validations:
                    - message: spec.updateStrategy.finalizeAfter must be at most 28d, or never
                      rule: 'self == ''never'' || ((self.contains(''d'') ? int(self.find(''^[0-9]+'')) * 86400 : 0) + (self.endsWith(''d'') ? 0 : duration(self.find(''[^d]*$'')).getSeconds())) <= 2419200'
                  maintenanceWindow:
                    description: |-
                      When the nodes may restart for a change that comes from an upgrade of the operator. If
                      unset, such a change waits for the next rollout. Changes of the spec never wait.
                    nullable: true
                    properties:
                      duration:
                        description: Length of the window. After its end, no further node stops.
                        maxLength: 24
                        pattern: ^([0-9]{1,4}d|[0-9]{1,9}s|[0-9]{1,6}(m|h))([0-9]{1,9}s|[0-9]{1,6}(m|h))*$
                        type: string
                      schedule:
                        description: 'Start of the window: a cron expression with five fields, such as ''0 2 * * SAT''.'
                        maxLength: 128
                        pattern: ^(@[a-z]+|\S+( +\S+){4})$
                        type: string
                      timeZone:
                        description: 'Time zone of the schedule, such as Europe/Berlin. If unset: UTC.'
                        maxLength: 64
                        minLength: 1
                        nullable: true
                        type: string
                    required:
                    - duration
                    - schedule
                    type: object
                  maxUnavailable:
                    default: 1
                    description: |-
                      Maximum number of nodes that restart or are evicted together. They must be in one zone and
                      share no shard, and the other nodes must be able to hold their clients. The first node of a
                      rollout always restarts alone.
                    format: uint32
                    maximum: 100.0
                    minimum: 1.0
                    type: integer
                  minReadyDuration:
                    default: 10s
                    description: How long a restarted node must be ready before the operator continues with the next one.
                    maxLength: 24
                    pattern: ^([0-9]{1,4}d|[0-9]{1,9}s|[0-9]{1,6}(m|h))([0-9]{1,9}s|[0-9]{1,6}(m|h))*$
                    type: string
                  paused:
                    default: false
                    description: |-
                      Pauses rollouts: the operator restarts no further node for a change. A node that is being
                      drained returns to service; a Pod that is being recreated is finished.
                    type: boolean
                  progressDeadline:
                    default: 300s
                    description: |-
                      How long the new Pod of a node may take to get ready. After that the rollout has failed, and the
                      node returns to the stable revision if that can read its data. Keep it below
                      spec.failureReplacement.after, so that the cluster does not rebuild the node's replicas meanwhile.
                    maxLength: 24
                    pattern: ^([0-9]{1,4}d|[0-9]{1,9}s|[0-9]{1,6}(m|h))([0-9]{1,9}s|[0-9]{1,6}(m|h))*$
                    type: string
                    x-kubernetes-validations:
                    - message: spec.updateStrategy.progressDeadline must be at least 10s
                      rule: '((self.contains(''d'') ? int(self.find(''^[0-9]+'')) * 86400 : 0) + (self.endsWith(''d'') ? 0 : duration(self.find(''[^d]*$'')).getSeconds())) >= 10'
                type: object
              version:
                description: |-
                  Release of Carillon, such as 0.4.0. A change starts a rolling upgrade or rollback. If the
                  cluster does not support the change, nothing restarts, and the condition UpgradeBlocked says
                  why.
                pattern: ^[0-9]{1,4}\.[0-9]{1,4}\.[0-9]{1,4}(-[0-9A-Za-z.-]{1,32})?$
                type: string
              web:
                description: Browser access. If unset, browsers cannot connect, and applications need gRPC.
                nullable: true
                properties:
                  ingress:
                    description: Creates an Ingress, with the annotations that ingress-nginx and HAProxy need.
                    nullable: true
                    properties:
                      annotations:
                        additionalProperties:
                          type: string
                        description: Further annotations. They replace the operator's of the same name.
                        maxProperties: 32
                        type: object
                      className:
                        description: 'IngressClass. If unset: the default class of the Kubernetes cluster.'
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                      hostname:
                        description: The name under which browsers reach the cluster, such as api.chat.example.com.
                        maxLength: 253
                        pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$
                        type: string
                      tlsSecret:
                        description: 'Secret with the certificate for the hostname. If unset: the controller''s default.'
                        nullable: true
                        properties:
                          name:
                            description: Name of the Secret.
                            maxLength: 253
                            minLength: 1
                            type: string
                        required:
                        - name
                        type: object
                    required:
                    - hostname
                    type: object
                  origins:
                    description: |-
                      Origins of the pages that may connect: scheme, host, and the port unless it is the default
                      one, such as https://chat.example.com, or capacitor://localhost for a packaged app.
                    items:
                      maxLength: 255
                      pattern: ^[a-z][a-z0-9+.-]*://[a-z0-9.-]+(:[0-9]{1,5})?$
                      type: string
                    maxItems: 64
                    minItems: 1
                    type: array
                    x-kubernetes-validations:
                    - message: spec.web.origins must omit default ports (80, 443), as browsers do
                      rule: self.all(origin, !origin.matches('^(http://.*:80|https://.*:443)$'))
                    - message: spec.web.origins must have the scheme of the page, such as https
                      rule: self.all(origin, !origin.matches('^(file|ftp|ws|wss)://'))
                  route:
                    description: Creates an HTTPRoute and a BackendTLSPolicy. It needs the Gateway API 1.4 or later.
                    nullable: true
                    properties:
                      hostname:
                        description: The name under which clients reach the cluster, such as api.chat.example.com.
                        maxLength: 253
                        pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$
                        type: string
                      parentRefs:
                        description: The Gateways of the route.
                        items:
                          description: A Gateway, or one of its listeners.
                          properties:
                            name:
                              description: Name of the Gateway.
                              maxLength: 253
                              minLength: 1
                              type: string
                            namespace:
                              description: 'Its namespace. If unset: that of the cluster.'
                              maxLength: 63
                              minLength: 1
                              nullable: true
                              type: string
                            sectionName:
                              description: 'Name of the listener. If unset: all that allow the route.'
                              maxLength: 253
                              minLength: 1
                              nullable: true
                              type: string
                          required:
                          - name
                          type: object
                        maxItems: 8
                        minItems: 1
                        type: array
                    required:
                    - hostname
                    - parentRefs
                    type: object
                required:
                - origins
                type: object
              webhooks:
                description: Webhook events for your backend. If unset, the nodes send none.
                nullable: true
                properties:
                  ca:
                    description: |-
                      Certificates of private CAs (PEM) that the nodes trust for events and reviews, besides the
                      public ones. The nodes read them when they start.
                    nullable: true
                    properties:
                      key:
                        description: Key within the Secret.
                        maxLength: 253
                        minLength: 1
                        type: string
                      name:
                        description: Name of the Secret.
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - key
                    - name
                    type: object
                  events:
                    default:
                    - MessageCreated
                    - MessageMissed
                    description: |-
                      Events to send. MessageCreated: each entry of a conversation. MessageMissed: messages that
                      no device of a user has received. MessageRead: read positions. PresenceChanged: devices that
                      connect and disconnect. MessageAnnotated: reactions and pins. The last three are sent
                      at most once. NotificationCreated: notifications that your backend passes to a provider; it
                      needs spec.push. ReportCreated: new reports in the moderators' queue.
                    items:
                      enum:
                      - MessageCreated
                      - MessageMissed
                      - MessageRead
                      - PresenceChanged
                      - MessageAnnotated
                      - NotificationCreated
                      - ReportCreated
                      type: string
                    maxItems: 7
                    type: array
                  review:
                    description: Review of users' messages before they are accepted. If unset, there is no review.
                    nullable: true
                    properties:
                      failurePolicy:
                        description: What happens to a message if the review fails. If unset, it is accepted.
                        enum:
                        - Accept
                        - Reject
                        - null
                        nullable: true
                        type: string
                      kinds:
                        description: |-
                          Texts to review. Message: sent, scheduled and edited messages. Profile and Conversation:
                          names, avatars, attributes, statuses and announcements. ContactRequest, JoinRequest and
                          SupportRating: their texts. Reaction: reactions. If unset: Message.
                        items:
                          enum:
                          - Message
                          - Profile
                          - Conversation
                          - ContactRequest
                          - JoinRequest
                          - Reaction
                          - SupportRating
                          type: string
                        maxItems: 8
                        minItems: 1
                        nullable: true
                        type: array
                      timeout:
                        description: 'Timeout of a review. If unset: the node''s default.'
                        maxLength: 24
                        nullable: true
                        pattern: ^([0-9]{1,4}d|[0-9]{1,9}s|[0-9]{1,6}(m|h))([0-9]{1,9}s|[0-9]{1,6}(m|h))*$
                        type: string
                      url:
                        description: URL that receives the review requests, signed with the same secret.
                        maxLength: 2048
                        pattern: ^https?://[^\s]+$
                        type: string
                    required:
                    - url
                    type: object
                  secret:
                    description: |-
                      Secret that signs the requests, as in the Standard Webhooks specification: whsec_ and
                      base64, or any 16 characters or more. The nodes use a changed secret without a restart.
                    properties:
                      key:
                        description: Key within the Secret.
                        maxLength: 253
                        minLength: 1
                        type: string
                      name:
                        description: Name of the Secret.
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - key
                    - name
                    type: object
                  timeout:
                    description: 'Timeout of a request. If unset: the node''s default.'
                    maxLength: 24
                    nullable: true
                    pattern: ^([0-9]{1,4}d|[0-9]{1,9}s|[0-9]{1,6}(m|h))([0-9]{1,9}s|[0-9]{1,6}(m|h))*$
                    type: string
                  url:
                    description: URL that receives the events.
                    maxLength: 2048
                    pattern: ^https?://[^\s]+$
                    type: string
                required:
                - secret
                - url
                type: object
            required:
            - storage
            - version
            type: object
            x-kubernetes-validations:
            - message: spec.role Standby needs spec.restore for a new standby, or spec.backups.logArchive for a demotion
              rule: self.role != 'Standby' || has(self.restore) || (has(self.backups) && has(self.backups.logArchive))
            - message: 'spec.webhooks.events: NotificationCreated needs spec.push, which may be {}'
              rule: has(self.push) || !has(self.webhooks) || !('NotificationCreated' in self.webhooks.events)
            - message: 'spec.tenantSeparator cannot be added, changed or removed: the stored IDs depend on it; create another ImCluster'
              rule: has(self.tenantSeparator) == has(oldSelf.tenantSeparator) && (!has(self.tenantSeparator) || self.tenantSeparator == oldSelf.tenantSeparator)
            - message: 'spec.nodes must be at least spec.replicationFactor: each replica of a shard needs its own node'
              rule: self.nodes >= self.replicationFactor
            - message: spec.placement.splitting.maxShards must be at least spec.shards
              rule: '!has(self.shards) || !has(self.placement) || !has(self.placement.splitting) || !has(self.placement.splitting.maxShards) || self.shards <= self.placement.splitting.maxShards'
          status:
            description: Current state of the cluster.
            nullable: true
            properties:
              backups:
                description: What you can restore, if there is a complete ImBackup or a log archive.
                nullable: true
                properties:
                  lastSuccess:
                    description: Name of the newest complete ImBackup.
                    nullable: true
                    type: string
                  lastSuccessTime:
                    description: Its point in time.
                    format: date-time
                    nullable: true
                    type: string
                  recoverableSince:
                    description: The earliest point in time that an ImBackup or the log archive can restore.
                    format: date-time
                    type: string
                required:
                - recoverableSince
                type: object
              certificates:
                description: Certificates that the operator has issued.
                nullable: true
                properties:
                  caNotAfter:
                    description: Expiry of the CA's certificate.
                    format: date-time
                    type: string
                  nextNotAfter:
                    description: |-
                      Earliest expiry of the other certificates. The operator renews them when a third of their
                      lifetime remains.
                    format: date-time
                    type: string
                  rotation:
                    description: Progress of the CA rotation, if there is one.
                    nullable: true
                    type: string
                required:
                - caNotAfter
                - nextNotAfter
                type: object
              clientAddress:
                description: |-
                  Address for clients inside the Kubernetes cluster, host:port. They trust ca.crt of the Secret
                  NAME-ca.
                nullable: true
                type: string
              clusterId:
                description: |-
                  ID of the cluster. Once it is set, only a restore in place changes it, when the restored
                  cluster serves.
                nullable: true
                type: string
              clusterVersion:
                description: |-
                  Cluster version: the feature level that all nodes support. You cannot go back to a release
                  that does not support it.
                format: uint32
                minimum: 0.0
                nullable: true
                type: integer
              conditions:
                default: []
                description: |-
                  Ready: everything matches the spec. Available: each shard has just shown a quorum.
                  Progressing: a change is in progress. Degraded: a member is missing, or there is a problem
                  that is more severe than Info. Reconciling and Stalled are for GitOps tools. The others are
                  ShardsHealthy, Placed, Spread, UpdatePending, UpgradeBlocked, StorageResizing,
                  CertificatesValid, Hibernated and Paused.
                items:
                  description: Condition contains details for one aspect of the current state of this API Resource.
                  properties:
                    lastTransitionTime:
                      description: lastTransitionTime is the last time the condition transitioned from one status to another. This should be when the underlying condition changed.  If that is not known, then using the time when the API field changed is acceptable.
                      format: date-time
                      type: string
                    message:
                      description: message is a human readable message indicating details about the transition. This may be an empty string.
                      type: string
                    observedGeneration:
                      description: observedGeneration represents the .metadata.generation that the condition was set based upon. For instance, if .metadata.generation is currently 12, but the .status.conditions[x].observedGeneration is 9, the condition is out of date with respect to the current state of the instance.
                      format: int64
                      type: integer
                    reason:
                      description: reason contains a programmatic identifier indicating the reason for the condition's last transition. Producers of specific condition types may define expected values and meanings for this field, and whether the values are considered a guaranteed API. The value should be a CamelCase string. This field may not be empty.
                      type: string
                    status:
                      description: status of the condition, one of True, False, Unknown.
                      type: string
                    type:
                      description: type of condition in CamelCase or in foo.example.com/CamelCase.
                      type: string
                  required:
                  - lastTransitionTime
                  - message
                  - reason
                  - status
                  - type
                  type: object
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
              consoleUrl:
                description: |-
                  Address of the web console: spec.console.url, or else that of its Service. Unset without
                  spec.console.
                nullable: true
                type: string
              currentImage:
                description: Image of that release, as the operator has requested it.
                nullable: true
                type: string
              currentVersion:
                description: |-
                  Release that the nodes report, whatever spec.version says. If they differ: the oldest one. If
                  no node answers: the last one.
                nullable: true
                type: string
              deletionPolicy:
                description: What happens to the volumes when the ImCluster is deleted.
                enum:
                - Retain
                - Delete
                nullable: true
                type: string
              images:
                description: |-
                  What the last 16 images have reported about themselves, in the preflight or as a node. This
                  decides whether an upgrade or a rollback is supported, whatever spec.version says.
                items:
                  description: What an image has reported about itself.
                  properties:
                    clusterVersionMax:
                      description: Newest cluster version that it supports.
                      format: uint32
                      minimum: 0.0
                      type: integer
                    clusterVersionMin:
                      description: Oldest cluster version that it supports.
                      format: uint32
                      minimum: 0.0
                      type: integer
                    image:
                      description: Name of the image, as the operator has requested it.
                      type: string
                    release:
                      description: Its release. An image of 0.4 counts as 0.4.0 until a node runs it.
                      type: string
                  required:
                  - clusterVersionMax
                  - clusterVersionMin
                  - image
                  - release
                  type: object
                maxItems: 16
                type: array
              lastGoodSpec:
                description: The spec of the stable revision, as JSON.
                nullable: true
                type: string
              lastValidSpec:
                description: The last valid spec, as JSON. The operator uses it while the spec is invalid.
                nullable: true
                type: string
              members:
                default: []
                description: Members of the cluster.
                items:
                  description: 'A member: a Pod, its volume, and the node that runs in it.'
                  properties:
                    lastExit:
                      description: How the container ended before its last restart, such as OOMKilled (exit code 137).
                      nullable: true
                      type: string
                    message:
                      description: Problem of the member, or why it waits.
                      nullable: true
                      type: string
                    name:
                      description: |-
                        Name of the Pod. The name of its volume claim is data- and this name, with a suffix after a
                        restore in place.
                      type: string
                    nodeId:
                      description: ID of the node in the cluster, as in 'carillon admin nodes'.
                      format: uint64
                      minimum: 0.0
                      nullable: true
                      type: integer
                    restarts:
                      default: 0
                      description: Number of restarts of the node's container in its current Pod.
                      format: uint32
                      minimum: 0.0
                      type: integer
                    revision:
                      description: Revision of the member. A Pod that is created again gets it.
                      nullable: true
                      type: string
                    state:
                      description: Current state.
                      enum:
                      - Ready
                      - Starting
                      - Draining
                      - Decommissioning
                      - Lost
                      - Hibernated
                      type: string
                    updated:
                      description: Whether the Pod matches the spec.
                      type: boolean
                    version:
                      description: Release that the member runs.
                      nullable: true
                      type: string
                    volume:
                      description: Size of the volume.
                      nullable: true
                      type: string
                    zone:
                      description: Zone of the member.
                      nullable: true
                      type: string
                  required:
                  - name
                  - state
                  - updated
                  type: object
                type: array
                x-kubernetes-list-map-keys:
                - name
                x-kubernetes-list-type: map
              nodes:
                default: 0
                description: Number of members, including those that are being removed.
                format: uint32
                minimum: 0.0
                type: integer
              observedGeneration:
                description: Generation of the spec that this status describes.
                format: int64
                nullable: true
                type: integer
              operation:
                description: Current operation, if any.
                nullable: true
                properties:
                  blockedReason:
                    description: Why the operation waits, if it does.
                    nullable: true
                    type: string
                  member:
                    description: Member that the operation changes, if it is one.
                    nullable: true
                    type: string
                  percent:
                    description: Progress of the step in percent, if known.
                    format: uint32
                    minimum: 0.0
                    nullable: true
                    type: integer
                  step:
                    description: Current step.
                    type: string
                  summary:
                    description: Summary on one line.
                    type: string
                  type:
                    description: Kind of operation.
                    enum:
                    - Creating
                    - Restoring
                    - ChangingRole
                    - Moving
                    - ScalingOut
                    - ScalingIn
                    - RollingUpdate
                    - Replacing
                    - Recovering
                    - Placing
                    - Resizing
                    - RotatingCA
                    - Hibernating
                    type: string
                required:
                - step
                - summary
                - type
                type: object
              problems:
                description: |-
                  What the nodes report as wrong, as in 'carillon admin status': at most 16 problems, outages
                  first. Unset also while no member answers; the condition Available is Unknown then.
                items:
                  description: Something that is wrong with the cluster.
                  properties:
                    action:
                      description: What you can do.
                      type: string
                    kind:
                      description: Kind of problem, such as NodeDown. Its alert has this name after Carillon.
                      type: string
                    message:
                      description: What is wrong, and what the cluster does about it.
                      type: string
                    nodeIds:
                      description: The first 16 nodes that have or cause the problem.
                      items:
                        format: uint64
                        minimum: 0.0
                        type: integer
                      type: array
                    runbook:
                      description: The runbook, as a path in Carillon's repository.
                      type: string
                    severity:
                      description: |-
                        Info: nothing has failed. Warning: redundancy is reduced, or background work fails.
                        Critical: clients fail, or data is at risk.
                      enum:
                      - Info
                      - Warning
                      - Critical
                      type: string
                    shardIds:
                      description: The first 16 affected shards. 0 is the meta group.
                      items:
                        format: uint32
                        minimum: 0.0
                        type: integer
                      type: array
                  required:
                  - action
                  - kind
                  - message
                  - runbook
                  - severity
                  type: object
                maxItems: 16
                type: array
              problemsTime:
                description: |-
                  When the nodes wrote the messages of the problems. While the problems stay the same, the
                  operator renews their messages every 5 minutes.
                format: date-time
                nullable: true
                type: string
              readyNodes:
                default: 0
                description: Number of members that serve clients.
                format: uint32
                minimum: 0.0
                type: integer
              remainingWork:
                description: Splits, merges and moves that remain, rebalancing included. Unset if there are none.
                nullable: true
                properties:
                  leaderChanges:
                    description: Shards that get another leader.
                    format: uint32
                    minimum: 0.0
                    type: integer
                  merges:
                    description: Pairs of shards to merge.
                    format: uint32
                    minimum: 0.0
                    type: integer
                  minutes:
                    description: Estimated duration in minutes, rounded up.
                    format: uint32
                    minimum: 0.0
                    type: integer
                  moves:
                    description: Replicas to add, move or remove.
                    format: uint32
                    minimum: 0.0
                    type: integer
                  size:
                    description: Data to copy, rounded.
                    type: string
                  splits:
                    description: Shards to split.
                    format: uint32
                    minimum: 0.0
                    type: integer
                required:
                - leaderChanges
                - merges
                - minutes
                - moves
                - size
                - splits
                type: object
              replicationFactor:
                description: 'Number of replicas that every shard has. While the cluster does not answer: the last one.'
                format: uint32
                minimum: 0.0
                nullable: true
                type: integer
              role:
                description: |-
                  Primary: accepts writes. Standby, Promoting: replicates another cluster. Demoting, Demoted:
                  accepts no writes, for a switchover. Replaced: a standby has taken over, whatever spec.role
                  says. Resuming: the demotion is being cancelled.
                enum:
                - Primary
                - Standby
                - Promoting
                - Demoting
                - Demoted
                - Replaced
                - Resuming
                - null
                nullable: true
                type: string
              rolledOutRevisions:
                description: |-
                  The last four revisions of Pods that all members have run, oldest first. A return to one of
                  them is a rollback, and waits for no canary.
                items:
                  type: string
                type: array
              rollout:
                description: The stable revision, the candidate and the verdict.
                nullable: true
                properties:
                  candidateRevision:
                    description: The revision of the spec, unless that is the stable one.
                    nullable: true
                    type: string
                  candidateVolumes:
                    description: Hash of the candidate's storage classes. A change of them ends a failure, as a new revision does.
                    nullable: true
                    type: string
                  message:
                    description: Why the candidate has failed.
                    nullable: true
                    type: string
                  revisionSpecs:
                    additionalProperties:
                      type: string
                    description: |-
                      The specs of the candidate and of other revisions that members have, as JSON, by revision.
                      That of the stable revision is in status.lastGoodSpec.
                    type: object
                  stableRevision:
                    description: The last revision that all members have run. A member that cannot start returns to it.
                    nullable: true
                    type: string
                  verdict:
                    description: |-
                      Pending: only the canary gets the candidate. Passed: all members get it. Failed: no further
                      member gets it, until you change the spec or run 'kubectl carillon restart'.
                    enum:
                    - Pending
                    - Passed
                    - Failed
                    - null
                    nullable: true
                    type: string
                type: object
              ruleMembers:
                additionalProperties:
                  type: string
                description: 'For each member in spec.placement.rules: that member, or the successor that has its place.'
                type: object
              scaling:
                description: Recent changes of spec.nodes, for spec.scaleIn.stabilizationWindow.
                nullable: true
                properties:
                  peakNodes:
                    description: 'In the state Waiting: the highest spec.nodes of the window. The scale-in goes to this number.'
                    format: uint32
                    minimum: 0.0
                    nullable: true
                    type: integer
                  since:
                    description: Start of the current stabilization window. Unset in the state Steady.
                    format: date-time
                    nullable: true
                    type: string
                  state:
                    description: |-
                      Steady: no recent scale-in. ScaledIn: a scale-in began within the window. Flapping: spec.nodes
                      rose again, so the next scale-in waits. Waiting: a scale-in waits.
                    enum:
                    - Steady
                    - ScaledIn
                    - Flapping
                    - Waiting
                    type: string
                  targetNodes:
                    description: Number of nodes that the operator aims for. More than spec.nodes while a scale-in waits.
                    format: uint32
                    minimum: 0.0
                    type: integer
                required:
                - state
                - targetNodes
                type: object
              selector:
                default: ''
                description: Label selector of the nodes' Pods, for 'kubectl scale' and autoscalers.
                type: string
              shards:
                description: Shards. Unset while the cluster does not answer.
                nullable: true
                properties:
                  healthy:
                    description: Shards with a leader and all replicas caught up.
                    format: uint32
                    minimum: 0.0
                    type: integer
                  leaderless:
                    description: Shards without a leader.
                    format: uint32
                    minimum: 0.0
                    type: integer
                  moving:
                    description: Replicas that are being moved.
                    format: uint32
                    minimum: 0.0
                    type: integer
                  summary:
                    description: Shards with a leader / all shards.
                    type: string
                  total:
                    description: All shards.
                    format: uint32
                    minimum: 0.0
                    type: integer
                  underReplicated:
                    description: Shards with fewer reachable replicas than required.
                    format: uint32
                    minimum: 0.0
                    type: integer
                required:
                - healthy
                - leaderless
                - moving
                - summary
                - total
                - underReplicated
                type: object
              standby:
                description: The progress of a standby. The operator renews it once a minute.
                nullable: true
                properties:
                  lagSeconds:
                    description: |-
                      Seconds from replicatedThrough to observedTime. Up to 60 are normal while the source is idle.
                      Unset when the standby has not answered for a minute.
                    format: int64
                    nullable: true
                    type: integer
                  observedTime:
                    description: When the operator read these values.
                    format: date-time
                    type: string
                  replicatedThrough:
                    description: |-
                      All shards have the changes of the source through this time. Unset while the standby loads a
                      base backup.
                    format: date-time
                    nullable: true
                    type: string
                  sourceClusterId:
                    description: ID of the cluster that it replicates.
                    type: string
                required:
                - observedTime
                - sourceClusterId
                type: object
              targetVersion:
                description: Release that the rollout leads to. Unset until a new spec.image has reported its release.
                nullable: true
                type: string
              updatedNodes:
                default: 0
                description: Number of members whose Pod matches the spec.
                format: uint32
                minimum: 0.0
                type: integer
              upgrade:
                description: |-
                  Whether you can still roll back an upgrade, and until when. While the cluster does not
                  answer: the last state.
                nullable: true
                properties:
                  finalizeTime:
                    description: |-
                      When the cluster finalizes the upgrade; see spec.updateStrategy.finalizeAfter. A new leader
                      of the meta group postpones it. Unset with never, and until all nodes run the new release.
                    format: date-time
                    nullable: true
                    type: string
                  finalized:
                    description: |-
                      False: a node runs a release with a newer cluster version, which the cluster does not use
                      yet, so you can roll back. True: no upgrade is pending, and you cannot go back to a release
                      without status.clusterVersion.
                    type: boolean
                  message:
                    description: The state in words.
                    type: string
                required:
                - finalized
                - message
                type: object
              volumeSize:
                description: Size of the smallest data volume.
                maxLength: 24
                nullable: true
                type: string
              warmVolumeSize:
                description: Size of the smallest second volume.
                maxLength: 24
                nullable: true
                type: string
              wasStandby:
                description: |-
                  True for a standby, and for an ImCluster that began with the role Standby, until the cluster
                  is no standby and spec.role says so. Meanwhile the operator does not demote the cluster.
                type: boolean
            type: object
        required:
        - spec
        title: ImCluster
        type: object
        x-kubernetes-validations:
        - message: 'metadata.name must be at most 40 lower-case letters, digits and ''-'', and begin with a letter: Services are named after it'
          rule: size(self.metadata.name) <= 40 && self.metadata.name.matches('^[a-z]([-a-z0-9]*[a-z0-9])?$')
        - message: 'spec.tls.secret.name must not be the name of the ImCluster and -ca: the operator stores its own CA there'
          rule: '!has(self.spec.tls) || !has(self.spec.tls.secret) || self.spec.tls.secret.name != self.metadata.name + ''-ca'''
        - message: 'spec.scaleIn.candidates must be names of members: the name of the ImCluster, ''-'' and a number'
          rule: '!has(self.spec.scaleIn) || self.spec.scaleIn.candidates.all(name, name.startsWith(self.metadata.name + ''-''))'
        - message: 'spec.restore can be added or changed only with spec.restore.replacesCluster set to status.clusterId: a restore in place deletes all data of that cluster when the restored one serves'
          rule: '(has(self.spec.restore) ? has(oldSelf.spec.restore) && self.spec.restore == oldSelf.spec.restore : !has(oldSelf.spec.restore)) || (has(oldSelf.status) && has(oldSelf.status.clusterId) && ((has(self.spec.restore) && has(self.spec.restore.replacesCluster) && self.spec.restore.replacesCluster == oldSelf.status.clusterId) || !has(self.spec.restore) || (has(oldSelf.spec.restore) && has(oldSelf.spec.restore.replacesCluster) && oldSelf.spec.restore.replacesCluster == oldSelf.status.clusterId) || (has(oldSelf.status.problems) && oldSelf.status.problems.exists(p, p.kind == ''OriginMismatch''))))'
        - message: spec.role cannot be changed while the cluster is being created from spec.restore; wait for status.clusterId, or delete it and create it again
          rule: self.spec.role == oldSelf.spec.role || (has(oldSelf.status) && has(oldSelf.status.clusterId)) || !has(oldSelf.spec.restore) || oldSelf.spec.role == 'PrimaryByFailover'
        - message: spec.replicationFactor cannot be changed while the cluster is being created or restored; wait until it is Ready, or delete it and create it again
          rule: self.spec.replicationFactor == oldSelf.spec.replicationFactor || (has(oldSelf.status) && has(oldSelf.status.clusterId) && (!has(oldSelf.status.operation) || oldSelf.status.operation.type != 'Restoring'))
        - message: 'spec.storage.size must not shrink below status.volumeSize: Kubernetes cannot shrink volumes'
          rule: quantity(self.spec.storage.size).compareTo(quantity(oldSelf.spec.storage.size)) >= 0 || (has(oldSelf.status) && has(oldSelf.status.volumeSize) && quantity(self.spec.storage.size).compareTo(quantity(oldSelf.status.volumeSize)) >= 0)
        - message: 'spec.storage.warm cannot be removed: these volumes have part of the data'
          rule: has(self.spec.storage.warm) || !has(oldSelf.spec.storage.warm) || !has(oldSelf.status) || !has(oldSelf.status.warmVolumeSize)
        - message: 'spec.storage.warm.size must not shrink below status.warmVolumeSize: Kubernetes cannot shrink volumes'
          rule: '!has(self.spec.storage.warm) || !has(oldSelf.spec.storage.warm) || quantity(self.spec.storage.warm.size).compareTo(quantity(oldSelf.spec.storage.warm.size)) >= 0 || (has(oldSelf.status) && has(oldSelf.status.warmVolumeSize) && quantity(self.spec.storage.warm.size).compareTo(quantity(oldSelf.status.warmVolumeSize)) >= 0)'
    served: true
    storage: true
    subresources:
      scale:
        labelSelectorPath: .status.selector
        specReplicasPath: .spec.nodes
        statusReplicasPath: .status.nodes
      status: {}
