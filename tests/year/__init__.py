"""A year of ordinary use on a stepped clock. Start reading at `events`, which has the calendar.

The monotonic clock is not stepped, so a leak that depends on it shows only as far as the run's real time goes. Brokers distrust a jump of
the wall clock, so cuts expire only after restarts. The plots of the gauges are written to target/year.html.
"""
