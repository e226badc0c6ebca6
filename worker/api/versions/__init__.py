"""Serves older Engine API versions with handlers that are written for the newest one.

The version is taken from the path prefix. Older requests are upgraded before the handler runs, and declarative per-endpoint rules
then rewrite the response for the client's version.
"""
