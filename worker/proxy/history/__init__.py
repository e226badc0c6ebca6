"""Collects the request history of this node's routes. The daemon does no work for an ordinary request.

HAProxy counts and times the responses. The daemon reads those counters every five minutes and before each reload, and sends
them with the node's usage report. Only slow and failed requests are logged, and their paths are stored only on this node.
"""
