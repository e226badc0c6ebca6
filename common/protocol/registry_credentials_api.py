"""Defines the endpoint from which a node gets the cluster's registry credentials from its own manager, as {registry: X-Registry-Auth}."""

REGISTRY_CREDENTIALS_PATH = "/shoal/v1/registry-accounts"  # on the manager's UNIX socket
