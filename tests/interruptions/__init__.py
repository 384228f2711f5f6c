"""Sends a signal at each step of each role's start and stop. Start with `trial`, which runs one case."""
