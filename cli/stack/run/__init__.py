"""Runs the one-off commands of `shoal compose run`."""
