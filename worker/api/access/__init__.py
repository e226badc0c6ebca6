"""Authenticates, restricts and audits API clients."""
