# One namespace, no permissions in others; one replica.
scope: namespaced
namespace: chat
replicas: 1
image: {repository: registry.example.com/carillon-operator}
nodeImage: {repository: registry.example.com/carillon-node}
crds: {install: false}
