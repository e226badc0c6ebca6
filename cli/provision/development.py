"""Decides whether `cluster create` makes a development node, and keeps such nodes out of larger clusters. Functions raise CliError."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from cli.api.errors import CliError
from cli.consent import NOTHING_CHANGED
from cli.provision.facts import HostFacts
from cli.provision.survey import JoinRequest
from common.development import describe_cluster_refusal
from common.volume_pool import AUTO, OFF


def with_development_choice(request: JoinRequest, hosts: Sequence[HostFacts], *, is_requested: bool) -> JoinRequest:
    """Return the request for a development node if --dev is given, or if the only host is one already."""
    if len(request.destinations) > 1:
        refuse_development_hosts(hosts)
        return request
    if not is_requested and not any(facts.is_development for facts in hosts):
        return request

    if request.volume_pool not in (AUTO, OFF):
        raise CliError(f"a development node creates no volume pool: omit --volume-pool. {NOTHING_CHANGED}")
    if request.encryption:
        raise CliError(
            f"a development node has no traffic between nodes: omit --data-path-encryption. {NOTHING_CHANGED}"
        )
    for facts in hosts:
        if facts.is_in_cluster and not facts.is_development:
            raise CliError(
                f"{facts.name} is already in a cluster: if it is the only node, run `shoald setup --dev --yes` on it as "
                f"root. {NOTHING_CHANGED}"
            )
    return replace(request, is_development=True, volume_pool=OFF)


def refuse_development_hosts(hosts: Sequence[HostFacts]) -> None:
    for facts in hosts:
        if facts.is_development:
            raise CliError(f"{describe_cluster_refusal(facts.name)}. {NOTHING_CHANGED}")
