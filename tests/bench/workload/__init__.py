"""The workload measures: an application's load on many partitions, with each broker's default durability.

`measures` lists them, `sides` makes the brokers, `load` runs one round on one side, `rounds` alternates the sides, and
`summary` has the medians and targets. `acls` is the side with an authorizer.
"""
