"""Defines cluster-wide registry credentials, used to pull images for services without credentials of their own."""

from __future__ import annotations

from datetime import datetime

import msgspec

from common.model.base import EPOCH, Object, Spec


class ClusterCredentialsSpec(Spec, omit_defaults=False, frozen=True, kw_only=True):
    """Describes the credentials for one registry.

    `name` is the registry as it appears in image references, such as docker.io or registry.example.com:5000. If `helper` is set,
    managers get the current password from docker-credential-HELPER, and `variables` lists the names of its environment variables.
    With `shared`, services deployed by the deploy role can use the credentials too.
    """

    name: str = ""
    username: str = ""
    helper: str = ""
    variables: list[str] = []
    shared: bool = False


class ClusterCredentials(Object, frozen=True, kw_only=True):
    """Stores registry credentials, encrypted in `sealed` (manager/state/images/cluster_credentials.py).

    `error` is the current error from the registry or helper, and `failing_since` is when the failures started. `last_success_at`
    is written only with an error, so that a successful check needs no write.
    """

    spec: ClusterCredentialsSpec
    sealed: bytes = b""
    error: str = msgspec.field(name="Trouble", default="")
    failing_since: datetime = EPOCH
    last_success_at: datetime = EPOCH
