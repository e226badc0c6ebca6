"""Chooses the platform of a service's build. This module does no I/O.

A node is eligible if it satisfies the service's constraints, is active, and has not been down for more than a few minutes. The first
rule that matches applies:

1. A single `build.platforms` decides.
2. The service's `platform` decides if an eligible node has it, and the service is new or the key has changed.
3. A deployed service keeps its platform while a node of that platform is eligible, is paused, or holds the service. A node holds
   it while it still runs a task during a drain, has a host path that a task needs, or has its volume and is not drained.
   A service without a known platform, as after `down`, counts as deployed on the platform of the node that has its volumes.
4. If no node is eligible, no platform is better than the deployed one, or else the manager's.
5. Otherwise the platform is an eligible node's: preferably the service's `platform`, then one of several `build.platforms`, then the
   manager's, then that of the most nodes.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple


class PlatformFacts(NamedTuple):
    """Holds the input of `choose_platform`. Platforms have the form OS/ARCH, and are "" if unset or unknown.

    - `listed`, `declared`: `build.platforms` and `platform`.
    - `deployed`, `deployed_declaration`: the platform of the deployed service, and the `platform` that it was deployed with.
    - `eligible`: the number of eligible nodes, by platform.
    - `holding`: the platforms of the other nodes of rule 3.
    """

    manager: str
    eligible: Mapping[str, int]
    listed: Sequence[str] = ()
    declared: str = ""
    deployed: str = ""
    deployed_declaration: str = ""
    holding: Collection[str] = ()


def choose_platform(facts: PlatformFacts) -> str:
    if len(facts.listed) == 1:
        return facts.listed[0]
    if facts.declared in facts.eligible and facts.declared != facts.deployed_declaration:
        return facts.declared
    if facts.deployed in facts.eligible or facts.deployed in facts.holding:
        return facts.deployed
    if not facts.eligible:
        return facts.deployed or facts.manager

    def rank(platform: str) -> tuple[bool, bool, bool, int]:
        return platform == facts.declared, platform in facts.listed, platform == facts.manager, facts.eligible[platform]

    return max(sorted(facts.eligible), key=rank)
