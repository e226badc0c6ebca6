"""Chooses one address for each host, so that together they form a working network. All functions are pure.

Addresses cannot be chosen one host at a time. A node sends overlay packets from its advertised address, and providers drop packets
that leave one interface with the address of another. A tunnel also cannot connect IPv4 with IPv6.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from cli.provision.addresses import ProbeResult, is_ipv6, is_public

Candidates = Mapping[str, Sequence[str]]  # addresses by host name


class _Cost(NamedTuple):
    """Ranks a choice of addresses. Earlier fields matter more."""

    failed_fraction: float
    changed_nodes: int
    uses_ipv6: bool
    mixes_public_and_private: bool
    detours: int
    public_addresses: int


def keep_common_families(candidates: Candidates) -> dict[str, list[str]]:
    """Drop the addresses of an IP version that some host lacks."""
    families = set.intersection(*({is_ipv6(address) for address in options} for options in candidates.values()))
    return {name: [a for a in options if is_ipv6(a) in families] for name, options in candidates.items()}


def choose_addresses(
    candidates: Candidates, current: Mapping[str, str], results: Sequence[ProbeResult]
) -> dict[str, str]:
    """Return the best choice, which may still have failures. `current` has the addresses of the existing nodes.

    The candidates must have passed `keep_common_families`. Each address of one host stands for a network, and the other hosts in turn
    take the address that best fits the ones chosen so far.
    """
    fixed = {name: options[0] for name, options in candidates.items() if len(options) == 1}
    undecided = [name for name in candidates if name not in fixed]
    if not undecided:
        return fixed

    def cost(choice: Mapping[str, str]) -> _Cost:
        return _compute_cost(choice, current, results)

    choices = []
    for start in candidates[undecided[0]]:
        choice = {**fixed, undecided[0]: start}
        for name in undecided[1:]:
            extended = [{**choice, name: a} for a in candidates[name] if is_ipv6(a) == is_ipv6(start)]
            choice = min(extended, key=cost)
        choices.append(choice)
    return min(choices, key=cost)


def select_results(choice: Mapping[str, str], results: Sequence[ProbeResult]) -> Iterator[ProbeResult]:
    """Yield the results of the attempts between the chosen addresses."""
    for result in results:
        is_from_choice = result.source_address in ("", choice.get(result.source))
        if is_from_choice and result.target.address == choice.get(result.target.host):
            yield result


def _compute_cost(choice: Mapping[str, str], current: Mapping[str, str], results: Sequence[ProbeResult]) -> _Cost:
    selected = list(select_results(choice, results))
    failures = sum(bool(result.failure) for result in selected)
    public = sum(map(is_public, choice.values()))
    is_verified = bool(selected) and not failures  # otherwise the addresses that SSH used are the better guess
    return _Cost(
        failed_fraction=failures / max(len(selected), 1),
        changed_nodes=sum(current.get(name, address) != address for name, address in choice.items()),
        uses_ipv6=any(map(is_ipv6, choice.values())),
        mixes_public_and_private=0 < public < len(choice),
        detours=sum(result.is_detour for result in selected),
        public_addresses=public if is_verified else 0,
    )
