# TypeScript for proto/semel, beside the example.
version: v2
inputs:
  - directory: ../../../../proto
    paths: [../../../../proto/semel/v1, ../../../../proto/semel/jobs]
plugins:
  - local: protoc-gen-ts_proto
    out: .
    opt: [outputServices=grpc-js, env=node, esModuleInterop=true]
