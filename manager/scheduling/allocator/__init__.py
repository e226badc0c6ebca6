"""Allocates subnets, VXLAN IDs, IP addresses and published ports for the cluster.

There is no separate allocation state: what is in use is derived from the objects in a view. manager/loops/networks/allocator.py commits
the results.
"""
