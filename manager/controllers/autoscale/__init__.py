"""Scales services horizontally according to their load.

The leader periodically polls nodes for CPU, memory, custom metrics and proxy activity (metrics.py), computes a recommendation per
service (policy.py) and commits the new replica count. Samples and recent recommendations are kept only in the leader's memory
(tracker.py).
"""
