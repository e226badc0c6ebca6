"""Detects the ports and sockets on which tasks listen."""
