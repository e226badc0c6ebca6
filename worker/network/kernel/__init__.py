"""Wraps the kernel's networking interfaces: netlink, nftables, conntrack and namespaces. It does not depend on Shoal's network model."""
