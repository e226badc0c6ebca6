"""Encrypts overlay networks with WireGuard.

A node has one WireGuard device for as long as it has an encrypted network. VXLAN traffic for those networks is sent through the
device, and an nftables table drops any that would bypass it. Keys rotate periodically and on request. If the kernel lacks
WireGuard, wireguard-go is used.
"""
