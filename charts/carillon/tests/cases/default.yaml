# Only the required values, without the CustomResourceDefinitions.
image: {repository: registry.example.com/carillon-operator}
nodeImage: {repository: registry.example.com/carillon-node}
crds: {install: false}
