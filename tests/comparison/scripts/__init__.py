"""Adds the steps that are too slow for CI or need a recent Compose: builds, pushes, an attached `up`, events and queries."""
