"""An S3-compatible store for tests and benchmarks, and a proxy that disturbs requests to it. Both listen on loopback only."""
