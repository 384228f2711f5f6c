# Go code for proto/semel, as a package of this module.
version: v2
inputs:
  - directory: ../../../../proto
    paths: [../../../../proto/semel/v1, ../../../../proto/semel/jobs]
managed:
  enabled: true
  override:
    - file_option: go_package_prefix
      value: semel/examples
plugins:
  - local: protoc-gen-go
    out: .
    opt: paths=source_relative
  - local: protoc-gen-go-grpc
    out: .
    opt: paths=source_relative
