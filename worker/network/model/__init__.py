"""Models networks, endpoints and IP address allocation, and persists their records on disk."""
