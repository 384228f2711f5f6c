# TypeScript for proto/semel, beside the example.
version: v2
plugins:
  - local: protoc-gen-ts_proto
    out: .
    opt: [outputServices=grpc-js, env=node, esModuleInterop=true]
