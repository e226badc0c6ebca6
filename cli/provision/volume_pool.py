"""Predicts and checks what `shoald setup --volume-pool` will do on a host, so that the plan can show it before Shoal is installed."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from cli.provision.facts import parse_facts
from cli.provision.findings import WARNING, Finding
from cli.provision.plan import HostPlan, Step
from cli.provision.remote import INSTALL_LOG, RemoteHost
from common.volume_pool import AUTO, FILE, OFF, is_disk, suits_pool_file


def check_volume_pools(hosts: Mapping[str, RemoteHost], plans: Sequence[HostPlan], choice: str) -> Iterator[Finding]:
    for plan in plans:
        yield from _check_host(hosts[plan.facts.name], plan, choice)


def _check_host(host: RemoteHost, plan: HostPlan, choice: str) -> Iterator[Finding]:
    facts = plan.facts
    if choice in (AUTO, OFF) or facts.has_volume_pool:
        return
    if Step.ACTIVATE not in plan.steps:
        text = f"already runs Shoal without a volume pool: run `shoald setup --volume-pool {choice} --yes` on it"
        yield Finding(facts.name, text, WARNING)
    elif choice == FILE and facts.data_filesystem != "ext4":
        text = f"a pool file needs ext4, but /var/lib/shoal is on {facts.data_filesystem}: omit --volume-pool, or pass a spare disk"
        yield Finding(facts.name, text)
    elif is_disk(choice) and (problem := host.run("check_pool_disk", choice).strip()):
        yield Finding(facts.name, f"{choice} {problem}: pass a blank disk to --volume-pool")


def describe_volume_pools(plans: Sequence[HostPlan], choice: str) -> str:
    """Return the plan's sentence about volume pools, or "" if no host gets one."""
    names = ", ".join(plan.facts.name for plan in plans if _gets_pool(plan, choice))
    if not names:
        return ""
    if is_disk(choice):
        return f"{choice} will be formatted as the XFS volume pool on {names}."
    return (
        f"Volumes will be kept in an XFS pool file on {names}, for fast replication and backups. It reserves most of the "
        "free disk space, and returns what it does not use as the disk fills. To skip it, pass --volume-pool off."
    )


def find_missing_pools(hosts: Mapping[str, RemoteHost], plans: Sequence[HostPlan], choice: str) -> Iterator[Finding]:
    """Yield a warning for each installed host that lacks the pool that the plan announced. Raises CliError."""
    for plan in plans:
        host = hosts[plan.facts.name]
        if _gets_pool(plan, choice) and not parse_facts(host.name, host.run("facts", host.user)).has_volume_pool:
            text = (
                "the XFS volume pool could not be created, so replication and backups of large volumes will be slow: "
                f"see {INSTALL_LOG} on the host, then run `shoald setup --volume-pool {FILE} --yes` there"
            )
            yield Finding(plan.facts.name, text, WARNING)


def _gets_pool(plan: HostPlan, choice: str) -> bool:
    facts = plan.facts
    if choice == OFF or facts.has_volume_pool or Step.ACTIVATE not in plan.steps:
        return False
    if choice != AUTO:
        return True
    is_new = not facts.shoald and not facts.has_volumes
    return is_new and suits_pool_file(facts.data_filesystem, facts.data_free_bytes)
