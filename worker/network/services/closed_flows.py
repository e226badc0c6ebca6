"""Makes conntrack forget the proxy's closed connections within seconds.

A POST to a plain HTTP task gets its own connection (worker/proxy/retries.py), which is tracked in the host's namespace and in the
task's. The kernel keeps a closed flow for two minutes, so 70 requests per second would fill the table of a server with 1 GB of memory.
The flows must stay tracked, because host firewalls drop untracked replies.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from worker.network.kernel import namespaces, nft
from worker.network.kernel.nft import NftError

CLOSED_FLOW_TIMEOUT = 2  # seconds; enough for three retransmissions of the last FIN
_KERNEL_TIMEOUTS = {"time_wait": 120, "close": 10}  # seconds, by TCP state
_SYSCTL_DIRECTORY = Path("/proc/sys/net/netfilter")


def has_timeout_policies() -> bool:
    """Return whether the kernel has CONFIG_NF_CONNTRACK_TIMEOUT. Must run in a pool thread."""
    script = policy_script("probe") + rule_script("probe", "lo")
    try:
        namespaces.run_in_temporary_netns(lambda: nft.apply_nft_script(script))
    except (NftError, OSError):
        return False
    return True


def policy_script(table: str) -> str:
    """Return the script that adds the policy to a table of the host. Unlike a sysctl, it leaves other programs' flows alone."""
    timeouts = ", ".join(f"{state}: {CLOSED_FLOW_TIMEOUT}" for state in _KERNEL_TIMEOUTS)
    return f"""table inet {table} {{
  ct timeout closed_flows {{ protocol tcp; l3proto ip; policy = {{ {timeouts} }}; }}
  chain timeouts {{
    type filter hook output priority filter; policy accept;
  }}
}}
"""


def rule_script(table: str, interface: str) -> str:
    """Return the commands that apply the policy to the host's own connections through the ingress bridge, if it has one."""
    script = f"flush chain inet {table} timeouts\n"
    if interface:
        script += f'add rule inet {table} timeouts ct state new oifname "{interface}" ct timeout set "closed_flows"\n'
    return script


def shorten_task_timeouts(namespace: Path) -> None:
    """Set the timeouts of a task's namespace, unless its service's `sysctls` have changed them. Must run in a pool thread."""
    namespaces.run_in_netns(namespace, _replace_kernel_timeouts)


def _replace_kernel_timeouts() -> None:
    for state, default in _KERNEL_TIMEOUTS.items():
        setting = _SYSCTL_DIRECTORY / f"nf_conntrack_tcp_timeout_{state}"
        with suppress(OSError):  # conntrack is not loaded, or /proc/sys is read-only
            if int(setting.read_text()) == default:
                setting.write_text(str(CLOSED_FLOW_TIMEOUT))
