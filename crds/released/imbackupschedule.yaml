apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: imbackupschedules.carillon.dev
spec:
  group: carillon.dev
  names:
    categories:
    - carillon
    kind: ImBackupSchedule
    plural: imbackupschedules
    shortNames:
    - imbs
    singular: imbackupschedule
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - description: Name of the ImCluster.
      jsonPath: .spec.cluster
      name: Cluster
      type: string
    - description: Cron expression.
      jsonPath: .spec.schedule
      name: Schedule
      type: string
    - description: Age of the newest complete backup.
      jsonPath: .status.lastSuccessTime
      name: Last success
      type: date
    - description: Reason of the condition Ready.
      jsonPath: .status.conditions[?(@.type=='Ready')].reason
      name: Reason
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: Creates ImBackups on a schedule, and purges old ones. Deleting this object keeps its backups.
        properties:
          spec:
            description: When to back up a cluster, where to, and which backups to keep.
            properties:
              cluster:
                description: Name of an ImCluster in this namespace.
                maxLength: 40
                minLength: 1
                type: string
              maxUploadRate:
                description: 'Maximum upload of each node per second, such as 100M. If unset: 50M.'
                maxLength: 24
                nullable: true
                pattern: ^[0-9]{1,15}(\.[0-9]{1,3})?(Ki|Mi|Gi|Ti|Pi|k|M|G|T|P)?$
                type: string
              retention:
                default:
                  keepLast: 7
                description: The backups to keep. The operator purges all other backups of this schedule.
                properties:
                  keepLast:
                    default: 7
                    description: |-
                      Number of the newest complete backups to keep. If the cluster was recreated, as many of the
                      earlier one stay, until you purge them.
                    format: uint32
                    maximum: 1000.0
                    minimum: 1.0
                    type: integer
                  keepWithin:
                    description: Keeps all complete backups that are younger than this, such as 30d.
                    maxLength: 24
                    nullable: true
                    pattern: ^([0-9]{1,4}d|[0-9]{1,9}s|[0-9]{1,6}(m|h))([0-9]{1,9}s|[0-9]{1,6}(m|h))*$
                    type: string
                type: object
              schedule:
                description: |-
                  Cron expression with five fields, such as '0 3 * * *'. A backup that is due waits until the
                  previous one has ended. Of several missed times, only the last one is made up for.
                maxLength: 128
                pattern: ^(@[a-z]+|\S+( +\S+){4})$
                type: string
              store:
                description: Bucket and prefix, as in an ImBackup.
                maxLength: 255
                pattern: ^(s3|gs|az)://[A-Za-z0-9][A-Za-z0-9._-]*(/[A-Za-z0-9._=-]+)*/?$
                type: string
              suspend:
                default: false
                description: Stops the creation of backups, and their purging.
                type: boolean
              timeZone:
                description: 'Time zone of the schedule, such as Europe/Berlin. If unset: UTC.'
                maxLength: 64
                minLength: 1
                nullable: true
                type: string
              verify:
                default: false
                description: Verifies each backup, as in an ImBackup. A damaged one fails, and displaces no other.
                type: boolean
            required:
            - cluster
            - schedule
            - store
            type: object
          status:
            description: Current state of the schedule.
            nullable: true
            properties:
              conditions:
                default: []
                description: 'Ready: the schedule is valid, its cluster exists, and its last attempt has not failed.'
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
              lastScheduleTime:
                description: The last time for which the operator has created a backup.
                format: date-time
                nullable: true
                type: string
              lastSuccessTime:
                description: Point in time of the newest complete backup.
                format: date-time
                nullable: true
                type: string
              nextScheduleTime:
                description: When the next backup is due.
                format: date-time
                nullable: true
                type: string
              observedGeneration:
                description: Generation of the spec that this status describes.
                format: int64
                nullable: true
                type: integer
            type: object
        required:
        - spec
        title: ImBackupSchedule
        type: object
        x-kubernetes-validations:
        - message: 'metadata.name must have at most 63 characters: it is a label of the backups'
          rule: size(self.metadata.name) <= 63
    served: true
    storage: true
    subresources:
      status: {}
