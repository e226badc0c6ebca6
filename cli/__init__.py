"""Implements `shoal`, the Docker-compatible command-line client.

cli/main.py parses the global options and finds the command in cli/catalog.py. Commands live in `commands`, declare their options
with click and `flags`, call the daemon through `api` and print through `show`.

Imports dominate the run time of most commands, so the catalog imports only the command that runs. An import inside a function
is reserved for heavy libraries, modules that exist on only one platform, and the entry to a subsystem that short commands do not
use, such as SSH, templates or the build client. tests/integration/cli/test_cli.py lists what those commands must not import.
"""
