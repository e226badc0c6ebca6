"""Runs the guides' procedures in random order on one cluster, which is never cleaned up. See docs/internals/tests.md.

`site.py` has the servers and the laptop, `procedures.py` and `server_procedures.py` follow the guides, and `runner.py` applies the
checks of `visitor.py`, `commands.py` and `dashboard.py` after each procedure.
"""
