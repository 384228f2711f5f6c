"""The fault sweep: one stored file is damaged, and a cluster of real processes is held against a model. `scripts/sweep` runs it.

`kinds` and `cases` say what is tried, `history` makes the data, `faults` damages it, `trial` runs a cluster on it, and `verdict` judges.
"""
