"""Copies files between this machine and a container: resolves the destination, and packs and extracts tar streams."""
