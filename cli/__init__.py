"""Implements `shoal`, the Docker-compatible command-line client.

cli/main.py parses the global options and finds the command in cli/catalog.py. Commands live in `commands`, declare their options
with `flags`, call the daemon through `api` and print through `show`.

Imports dominate the run time of most commands. Modules on the common path therefore import lazily and avoid click, `typing`, `re`
and `json`.
"""
