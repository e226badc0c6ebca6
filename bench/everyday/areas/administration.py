"""Times the commands for users, notifications and diagnosis."""

from __future__ import annotations

from bench.everyday.areas.common import INIT_SWARM, label, repeat, serve_files
from bench.everyday.checks import ANY, Contains, Count
from bench.everyday.table import Area, Cycle, Once, Row, Sizes, Step, shoal_only

_RECEIVER = (
    """printf '#!/bin/sh\\necho Content-Type: text/plain\\necho\\ncat' > www/cgi-bin/hook; chmod +x www/cgi-bin/hook"""
)
_TOKEN = Contains(r"\w{20}")


def area(sizes: Sizes) -> Area:
    users = sizes(10)
    return Area(
        "admin",
        [
            INIT_SWARM,
            shoal_only("doctor", "doctor", Contains(".")),
            shoal_only("network doctor", "network doctor", Contains(".")),
            Once(shoal_only("cluster api enable", "cluster api enable", Contains("2376"))),
            Cycle(
                shoal_only("user create", "user create ann --role view --token", _TOKEN),
                shoal_only("user update", "user update ann --role admin --yes", ANY),
                shoal_only("user inspect", "user inspect ann", Contains("admin")),
                shoal_only("user renew", "user renew ann --token", _TOKEN),
                shoal_only("user tokens", "user tokens ann", Contains("(?i)token")),
                shoal_only("user rm", "user rm --yes ann", Contains("ann")),
            ),
            *_user_list(0, users),
            *_user_list(users, 10 * users),
            Once(shoal_only("cluster api disable", "cluster api disable", ANY)),
            Step(f"mkdir -p www/cgi-bin; {_RECEIVER}; {serve_files('www', 8000)}"),
            Cycle(
                shoal_only("notify add", "notify add hook http://localhost:8000/cgi-bin/hook", ANY),
                shoal_only("notify ls", "notify ls", Contains("^hook")),
                shoal_only("notify test", "notify test hook", Contains(".")),
                shoal_only("notify rm", "notify rm hook", Contains("hook")),
            ),
        ],
    )


def _user_list(existing: int, count: int) -> list[Row | Step]:
    body = """'{"Name": "user-%", "Role": "view"}'"""
    create = f"curl -sSf --unix-socket $SOCKET --json {body} localhost/shoal/v1/cluster/users"
    return [
        Step(repeat(count, create, first=existing + 1)),
        shoal_only(f"user ls: {label(count, 'user')}", "user ls", Count("user-", count)),
    ]
