"""Runs the node-level checks of `shoal doctor`, such as disk space, clock, certificates, kernel limits and connectivity.

The network has its own diagnostics, and managers run the cluster-wide checks.
"""
