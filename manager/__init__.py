"""The manager is the cluster's control plane.

It holds the cluster state in a replicated store, serves the Swarm API, runs the control loops that turn service specs into
scheduled tasks, and sends each worker its assignments through the dispatcher. manager/daemon.py wires these components together.
"""
