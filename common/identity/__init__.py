"""Manages a node's identity (ID, cluster, role, certificate and keys) and the mutual TLS built on it.

Managers and workers share this package. worker/membership acts on identity changes, and manager/auth/ca issues certificates.
`cryptography` is imported lazily, so a standalone node never loads it.
"""

from common.identity.file import NodeIdentityFile
from common.identity.identity import NodeIdentity, NodeSecretKeys

__all__ = ["NodeIdentity", "NodeIdentityFile", "NodeSecretKeys"]
