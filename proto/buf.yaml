version: v2
lint:
  use:
    - STANDARD
  # A broker sends one and the same message to either kind of coordinator, and markers go to brokers and coordinators.
  ignore_only:
    RPC_REQUEST_RESPONSE_UNIQUE:
      - semel/internal/v1/coordinator.proto
      - semel/internal/v1/probe.proto
    RPC_REQUEST_STANDARD_NAME:
      - semel/internal/v1/coordinator.proto
    RPC_RESPONSE_STANDARD_NAME:
      - semel/internal/v1/coordinator.proto
breaking:
  use:
    - FILE
