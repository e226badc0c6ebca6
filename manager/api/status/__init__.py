"""Serves the cluster's status, events and usage history."""
