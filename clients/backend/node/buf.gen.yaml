version: v2
clean: true
inputs:
  - directory: ../../../node/proto
  - directory: proto
plugins:
  - local: protoc-gen-es
    out: src/generated
    opt: [target=ts, import_extension=js]
