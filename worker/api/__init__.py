"""Serves the Docker Engine API and Shoal's extensions (/shoal/v1) on every node.

Each endpoint module provides `routes()`. Handlers parse the request, call the engine and format the response; cluster endpoints
are forwarded to the node's manager (worker/api/cluster/cluster.py). worker/api/server.py owns the sockets and the middleware for
authentication, authorization and auditing, and worker/api/versions adapts requests and responses for older API versions.
"""
