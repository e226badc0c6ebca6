"""Opens ports with ufw, so that `ufw status` shows them. ufw cannot match an interface group, so iptables.py allows forwarding."""

from __future__ import annotations

import re
from collections.abc import Iterator

from common.host.firewall.commands import query_if_available
from common.host.firewall.config import OWNER_COMMENT, FirewallConfig

_PORT_RULE = re.compile(r"^ufw \w+ (?:log\S* )?(\d+(?:/\w+)?)(?: comment '(.*)')?$", re.MULTILINE)


def plan_ufw(config: FirewallConfig, *, is_active: bool) -> Iterator[str]:
    if config.enabled and not is_active:
        return
    comments = dict(_PORT_RULE.findall(query_if_available("ufw show added")))
    for port in config.open_ports:
        # ufw would replace the administrator's rule for the port, even if that rule denies it.
        if port not in comments and port.partition("/")[0] not in comments:
            yield f"ufw allow {port} comment {OWNER_COMMENT}"
    for port, comment in comments.items():
        if comment == OWNER_COMMENT and port not in config.open_ports:
            yield f"ufw delete allow {port}"
