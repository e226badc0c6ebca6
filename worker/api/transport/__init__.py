"""Handles the API's connections: limits, TLS, HTTP/2 and streams."""
