"""Serves networks, and attaches standalone containers to them."""
