apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: imbackups.carillon.dev
spec:
  group: carillon.dev
  names:
    categories:
    - carillon
    kind: ImBackup
    plural: imbackups
    shortNames:
    - imb
    singular: imbackup
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - description: Name of the ImCluster.
      jsonPath: .spec.cluster
      name: Cluster
      type: string
    - description: Pending, Running, Succeeded or Failed.
      jsonPath: .status.phase
      name: Phase
      type: string
    - description: Progress of the copy.
      jsonPath: .status.percent
      name: Percent
      type: integer
    - description: Size of all files.
      jsonPath: .status.size
      name: Size
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - description: Time since all files were found intact.
      jsonPath: .status.verifiedTime
      name: Verified
      priority: 1
      type: date
    - description: Value for spec.restore.backup of an ImCluster.
      jsonPath: .status.backup
      name: Backup
      priority: 1
      type: string
    - description: Message of the condition Ready.
      jsonPath: .status.conditions[?(@.type=='Ready')].message
      name: Message
      priority: 1
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: A backup of an ImCluster in an object store. Deleting this object keeps the files; see spec.purge.
        properties:
          spec:
            description: The cluster to back up, and where to.
            properties:
              cluster:
                description: |-
                  Name of an ImCluster in this namespace. Its nodes copy the data, with the credentials
                  of its spec.backups.
                maxLength: 40
                minLength: 1
                type: string
              maxUploadRate:
                description: 'Maximum upload of each node per second, such as 100M. If unset: 50M.'
                maxLength: 24
                nullable: true
                pattern: ^[0-9]{1,15}(\.[0-9]{1,3})?(Ki|Mi|Gi|Ti|Pi|k|M|G|T|P)?$
                type: string
              purge:
                description: Cancels the backup, deletes the files that only it needs, and then deletes this object.
                type: boolean
              store:
                description: |-
                  Bucket and prefix: s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX. Files
                  of the cluster's newest backup there are not copied again.
                maxLength: 255
                pattern: ^(s3|gs|az)://[A-Za-z0-9][A-Za-z0-9._-]*(/[A-Za-z0-9._=-]+)*/?$
                type: string
              verify:
                description: |-
                  Reads all files after the copy. The backup succeeds only if they are intact. It has no
                  effect on a backup that has ended.
                type: boolean
            required:
            - cluster
            - store
            type: object
            x-kubernetes-validations:
            - message: spec.cluster and spec.store cannot be changed; create another ImBackup
              rule: self.cluster == oldSelf.cluster && self.store == oldSelf.store
            - message: 'spec.purge cannot be undone: files may be gone already'
              rule: '!has(oldSelf.purge) || !oldSelf.purge || (has(self.purge) && self.purge)'
          status:
            description: Progress and result of the backup.
            nullable: true
            properties:
              backup:
                description: |-
                  The backup in the store, CLUSTER/NAME: the value for spec.restore.backup of an
                  ImCluster.
                nullable: true
                type: string
              conditions:
                default: []
                description: 'Ready: the backup can be restored. Stalled: it has failed.'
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
              lastProgressTime:
                description: When the progress last increased. A backup fails after an hour of errors without progress.
                format: date-time
                nullable: true
                type: string
              lostSegments:
                description: |-
                  Segments that were lost in the cold tier, and that the backup lacks: the first 20. Their
                  messages cannot be restored.
                items:
                  type: string
                type: array
              newSize:
                description: Size of the files that no earlier backup has, rounded up.
                nullable: true
                type: string
              observedGeneration:
                description: Generation of the spec that this status describes.
                format: int64
                nullable: true
                type: integer
              omitsUploads:
                description: 'The cluster has uploaded files. No backup has them: copy their bucket separately.'
                type: boolean
              percent:
                default: 0
                description: Progress of the copy in percent.
                format: uint32
                minimum: 0.0
                type: integer
              phase:
                default: Pending
                description: Current phase.
                enum:
                - Pending
                - Running
                - Succeeded
                - Failed
                type: string
              pointInTime:
                description: The backup has all changes that were acknowledged before this time, and no later ones.
                format: date-time
                nullable: true
                type: string
              size:
                description: Size of all files so far, rounded up.
                nullable: true
                type: string
              verifiedTime:
                description: When all its files were last read and found intact.
                format: date-time
                nullable: true
                type: string
            type: object
        required:
        - spec
        title: ImBackup
        type: object
    served: true
    storage: true
    subresources:
      status: {}
