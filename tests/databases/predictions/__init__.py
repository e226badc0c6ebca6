"""Verifies the manual's failure table (docs/reference/failover.md) in the lab.

table.py reads the predictions from the manual. Each scenario (scenarios.py) applies the event of its rows to a fresh cluster of the
disturbance tester, and timeline.py finds out when Shoal acted.
"""
