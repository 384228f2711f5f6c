"""What scripts/kube is made of: the chart alone, a cluster, and what is done there."""
