"""What scripts/oracle is made of. `areas` draws sequences of requests, `replay` sends one to both brokers, `known` has the differences
that the manual lists, and `reduce` shortens a sequence that shows another."""
