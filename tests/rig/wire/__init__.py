"""Kafka's protocol, without Semel's codec: `connection` sends one request, `client` routes and retries, `raw` has common requests."""
