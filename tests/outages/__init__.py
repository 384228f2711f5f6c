"""Outages of three hosts with the Helm chart's settings, under exactly-once loads. Start reading at `cases`."""
