"""Decides what is wrong with the cluster. `status`, `doctor`, notifications and the dashboard only filter and present this list.

finding.py declares the kinds of findings. Pure functions compute them for one service, stack, volume or node, or for the cluster
as a whole, and finder.py combines those.
"""
