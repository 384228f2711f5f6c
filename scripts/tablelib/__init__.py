"""The parts of scripts/tables. Start with `model`, then read `history` and `checks`."""
