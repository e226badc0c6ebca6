"""Assembles the network components of one node and coordinates them. `LocalNetworks` is the entry point."""
