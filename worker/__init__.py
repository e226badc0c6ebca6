"""The worker runs containers on every node: it serves the Docker Engine API and executes the tasks that managers assign.

worker/daemon.py wires the subpackages together and is the best place to start reading.
"""
