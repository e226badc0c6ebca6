"""Maintains the cluster's keys, roles and timing."""
