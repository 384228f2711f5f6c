"""The fault sweep: one stored file is damaged, and a cluster of real processes is held against a model. `scripts/sweep` runs it.

`kinds` and `cases` say what is tried, `history` makes the data, `faults` damages it, `trial` runs a cluster on it, and `verdict` judges.

A case passes if the cluster becomes healthy, by itself or with the remedies that health suggests, and serves the model and new writes,
also once the damaged node leads. Meanwhile the first cause of `semel explain` must be a true one. With one replica, records may be missing
only if health has reported the partition. A failed case keeps a directory, whose sweep.log lists the fault, the reports and the remedies.
"""
