"""Assembles the network components of one node and coordinates them. `LocalNetworkManager` is the entry point."""
