# Installs the operator in another namespace, with images from another registry.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  # The directory from carillon-VERSION-kustomize.tar.gz.
  - ../carillon-VERSION-kustomize
namespace: chat-operator
images:
  # The name in the bundle.yaml of that directory. The digest stays.
  - name: REGISTRY/carillon-operator
    newName: registry.example.com/carillon-operator
patches:
  # The repository of the node images is a setting of the operator, so `images` does not change it.
  - patch: |-
      apiVersion: apps/v1
      kind: Deployment
      metadata:
        name: carillon
        namespace: carillon-system
      spec:
        template:
          spec:
            containers:
              - name: operator
                env:
                  - name: CARILLON_OPERATOR_IMAGE_REPOSITORY
                    value: registry.example.com/carillon-node
transformers:
  # kustomize 5.8 adds the namespace to the admission policy and its binding, which are cluster-wide.
  - |-
    apiVersion: builtin
    kind: PatchTransformer
    metadata:
      name: cluster-wide-admission-policy
    target:
      group: admissionregistration.k8s.io
    patch: '[{"op": "add", "path": "/metadata/namespace", "value": ""}, {"op": "remove", "path": "/metadata/namespace"}]'
