"""Implements the `shoal stack` commands, and `shoal up`, `plan`, `down` and `watch`."""
