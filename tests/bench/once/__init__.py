"""The measures named once-*: what idempotency keys cost, and Publish and Subscribe beside the direct calls. Semel alone."""
