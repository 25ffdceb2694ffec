# Storage classes of the cluster's own disks (addons/disks). This one is a disk of a single node,
# and is lost with it.
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: local
  annotations: {storageclass.kubernetes.io/is-default-class: "true"}
provisioner: carillon.test/disk
parameters: {reach: node}
volumeBindingMode: WaitForFirstConsumer
allowVolumeExpansion: true
reclaimPolicy: Delete
---
# A disk that all nodes of a zone can use.
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: zonal}
provisioner: carillon.test/disk
parameters: {reach: zone}
volumeBindingMode: WaitForFirstConsumer
allowVolumeExpansion: true
reclaimPolicy: Delete
---
# A disk that all nodes can use.
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: network}
provisioner: carillon.test/disk
parameters: {reach: any}
volumeBindingMode: WaitForFirstConsumer
allowVolumeExpansion: true
reclaimPolicy: Delete
---
# A disk that all nodes can use, with a size limit, so that it can be full. XFS needs at least
# 300Mi.
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: sized}
provisioner: carillon.test/disk
parameters: {reach: any, sized: "true"}
volumeBindingMode: WaitForFirstConsumer
allowVolumeExpansion: true
reclaimPolicy: Delete
---
# A disk that cannot grow.
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: fixed}
provisioner: carillon.test/disk
parameters: {reach: any}
volumeBindingMode: WaitForFirstConsumer
reclaimPolicy: Delete
