"""Where a manager tells its own node the cluster's accounts for registries: {registry: X-Registry-Auth}."""

REGISTRY_CREDENTIALS_PATH = "/shoal/v1/registry-accounts"  # on the manager's UNIX socket
