"""Defines the endpoint at which a node's own manager returns the cluster's credentials as {registry: X-Registry-Auth}."""

REGISTRY_CREDENTIALS_PATH = "/shoal/v1/registry-accounts"  # on the manager's UNIX socket
