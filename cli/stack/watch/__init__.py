"""Follows a committed deploy: progress, addresses, logs and failures."""
