# TypeScript for proto/semel/v1, beside the example.
version: v2
plugins:
  - local: protoc-gen-ts_proto
    out: .
    opt: [outputServices=grpc-js, env=node, esModuleInterop=true]
