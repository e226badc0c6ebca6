"""Scales services horizontally according to their load.

The leader periodically polls nodes for CPU, memory, custom metrics and proxy activity (manager/controllers/autoscale/metrics.py),
computes a
recommendation per service (manager/controllers/autoscale/policy.py) and commits the new replica count. Samples and recent recommendations
are kept only in the leader's memory (manager/controllers/autoscale/tracker.py).
"""
