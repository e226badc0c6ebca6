"""Defines the requests with which a daemon checks and records a call of a stack's webhook, on its manager's UNIX socket.

The daemon reads and verifies the call, so that the bodies of unauthenticated requests never reach the manager process.
"""

WEBHOOK_SECRET_PATH = "/shoal/v1/webhook/secret"  # GET ?stack=NAME: the secret, or an empty body if there is none
WEBHOOK_CALL_PATH = "/shoal/v1/webhook/call"  # POST ?stack=NAME: request a poll
