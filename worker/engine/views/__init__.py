"""Renders containers in the JSON formats of the Engine API's inspect and list endpoints."""
