"""Serves backup targets and the cluster's backup schedule."""
