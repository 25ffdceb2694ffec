# The kustomize base of a release; scripts/release/publish.sh adds bundle.yaml. docs/examples/kustomize has an overlay.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - bundle.yaml
