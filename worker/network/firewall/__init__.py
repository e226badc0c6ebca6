"""Implements the host firewall in nftables: network isolation, masquerading, published container ports and anti-spoofing."""
