"""Upgrades a cluster's nodes over SSH, one at a time.

survey.py inspects the hosts, plan.py checks and orders them, and rollout.py applies the plan through node.py and cluster.py.

The client keeps no state, so any run can continue an interrupted one. A host keeps its previous installation until the new
release is healthy, and the heartbeat period is raised only while the client holds a lease (lease.py).
"""
