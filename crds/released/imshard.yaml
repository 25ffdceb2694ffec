apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: imshards.carillon.dev
spec:
  group: carillon.dev
  names:
    kind: ImShard
    plural: imshards
    shortNames:
    - ims
    singular: imshard
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - description: Name of the ImCluster.
      jsonPath: .spec.cluster
      name: Cluster
      type: string
    - description: First and last slot.
      jsonPath: .status.slots
      name: Slots
      type: string
    - description: Member that leads the shard.
      jsonPath: .status.leader
      name: Leader
      type: string
    - description: Members with a replica, and their zones.
      jsonPath: .status.summary
      name: Replicas
      type: string
    - description: Size of one replica.
      jsonPath: .status.size
      name: Size
      type: string
    - description: Healthy, or what happens to the shard.
      jsonPath: .status.state
      name: State
      type: string
    - description: Zone of the leader.
      jsonPath: .status.leaderZone
      name: Leader Zone
      priority: 1
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: 'A shard of an ImCluster. It is read-only: the operator reverts each change. To place shards, use spec.placement of the ImCluster.'
        properties:
          spec:
            description: The shard that this object describes.
            properties:
              cluster:
                description: Name of the ImCluster.
                type: string
              shardId:
                description: ID of the shard, as in 'carillon admin shards'.
                format: uint32
                minimum: 0.0
                type: integer
            required:
            - cluster
            - shardId
            type: object
          status:
            description: State of the shard, as the operator last observed it.
            nullable: true
            properties:
              leader:
                description: Member that leads the shard; empty if none does.
                type: string
              leaderZone:
                description: Zone of that member; empty if it has none.
                type: string
              replicas:
                description: Replicas, without those that are being added.
                items:
                  description: A replica of a shard.
                  properties:
                    member:
                      description: Name of the member.
                      type: string
                    zone:
                      description: Zone of the member; empty if it has none.
                      type: string
                  required:
                  - member
                  - zone
                  type: object
                type: array
              size:
                description: Size of one replica. It is renewed after a change of more than a tenth and 1Mi.
                type: string
              slots:
                description: First and last slot, such as 0-1023.
                type: string
              state:
                description: |-
                  Unavailable: no leader with a quorum. UnderReplicated: a replica is missing, unreachable or
                  behind. Unknown: the cluster does not answer, and the other fields may be outdated.
                enum:
                - Healthy
                - Moving
                - Splitting
                - Merging
                - OverReplicated
                - UnderReplicated
                - Recovering
                - Unavailable
                - Unknown
                type: string
              summary:
                description: The replicas on one line.
                type: string
            required:
            - leader
            - leaderZone
            - replicas
            - size
            - slots
            - state
            - summary
            type: object
        required:
        - spec
        title: ImShard
        type: object
    served: true
    storage: true
