"""Implements service networking on this node: VIP load balancing, the ingress routing mesh, health ports and the PROXY protocol relay."""
