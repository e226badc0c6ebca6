"""Serves builds through the classic API and BuildKit's protocol."""
