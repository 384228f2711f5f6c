"""A year of ordinary use on a stepped clock. Start reading at `events`, which has the calendar."""
