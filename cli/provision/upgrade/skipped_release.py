"""Lists the upgrade steps that a cluster misses when it goes from 0.3 straight to 0.5."""

from __future__ import annotations

from collections.abc import Iterable

from cli.provision.facts import HostFacts
from cli.provision.versions import is_supported_skip

# The steps of 0.4.0 in the changelog, without those that 0.5.0 made unnecessary.
_REMAINING_STEPS = (
    "Update order: well-known data stores and queue workers stop first, even if they are published. To keep the overlap, "
    "set `update_config: {order: start-first, failure_action: rollback}`.",
    "Scripts that read `shoal status`: more problems affect its exit code, and `Serving:` replaces `Commit:`.",
    "Untracked files: a deploy keeps outdated ones in a writable path, or if another checkout delivered them. "
    "Set `content: files` on a path to delete them.",
    "Scripts that run `stack follow`: a new follow names the stack and finds its files as `up` does. "
    "Pass -p and --path to keep the earlier result.",
    "Imported projects: to keep Docker from starting one, run `docker network rm NAME_default` and "
    "`docker network create --config-only --label shoal.fence=NAME NAME_default` on its server. "
    "Do the same for each other network of the project that is not external.",
    "Nodes that you no longer control: remove them, because an absent node can now renew its certificate at any time. "
    "Demote a worker that was promoted during its absence.",
    "Routes under .localhost: servers no longer create them automatically. Declare those that you use in `x-shoal.web`.",
)


def describe_skipped_steps(all_facts: Iterable[HostFacts], release: str) -> str:
    """Return the steps to print before the hosts are upgraded to `release`, or "" if none of them skips a release."""
    if not any(is_supported_skip(facts.installed_release, release) for facts in all_facts):
        return ""

    steps = "".join(f"  * {step}\n" for step in _REMAINING_STEPS)
    return f"This upgrade skips Shoal 0.4.0. These of its upgrade steps still apply:\n{steps}"
