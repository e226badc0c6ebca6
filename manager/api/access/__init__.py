"""Serves users, tokens, sign-in and the audit log."""
