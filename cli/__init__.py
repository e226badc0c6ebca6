"""Implements `shoal`, the Docker-compatible command-line client.

cli/main.py parses the global options and finds the command in cli/catalog.py. Commands live in `commands`, declare their options
with click and `flags`, call the daemon through `api` and print through `show`.

Imports dominate the run time of most commands, so the catalog imports only the command that runs. An import inside a function
is reserved for heavy libraries, large subsystems such as the build client, and modules that exist on only one platform.
"""
