version: v2
clean: true
inputs:
  - directory: ../../../node/proto
    paths: [../../../node/proto/proto/carillon/v1]
  - directory: proto
plugins:
  - local: protoc-gen-es
    out: src/generated
    opt: [target=ts, import_extension=js]
