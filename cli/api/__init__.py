"""Provides a small, synchronous HTTP/1.1 client for the Docker Engine REST API."""
