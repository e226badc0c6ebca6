"""Implements container networking on one node: bridge, macvlan and overlay networks, DNS and service load balancing.

base.py defines the interfaces and `assembly` implements them from the other subpackages. `model` holds the data, `kernel` wraps
netlink, nftables and namespaces, and `doctor` detects and repairs drift. Namespaces, interfaces, rules and the DNS resolver
outlive the daemon, so a restart does not interrupt container traffic.
"""
