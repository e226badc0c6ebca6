"""Contains the leader-only components that perform I/O, such as ACME requests, git fetches and notifications.

`runner.py` runs them all. The control loops in `manager.loops`, in contrast, are pure functions of the store.
"""
