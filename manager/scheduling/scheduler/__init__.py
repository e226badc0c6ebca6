"""Provides the scheduling algorithms, which choose nodes for tasks and for volume replicas.

eligibility.py excludes unsuitable nodes, and a spread tree ranks the rest by placement preferences and load. Nothing here does I/O: the
control loops, chiefly manager/loops/tasks/scheduler.py, call this package and commit the results.
"""
