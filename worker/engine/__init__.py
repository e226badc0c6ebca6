"""Manages the containers of one node, with or without a cluster.

worker/engine/containers.py is the entry point. `spec` validates a create request, `container` holds the resulting record and
state, `bundle` builds the OCI bundle for each start, `lifecycle` starts, stops, recovers and removes containers, and `views`
renders them for the Engine API. The processes themselves are run by worker/runtime.
"""
