"""Manages sandboxes: the network namespaces of containers, with their interfaces, addresses and routes."""
