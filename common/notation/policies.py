"""Parses restart policies, security options, capabilities and health check commands."""

from __future__ import annotations

import json
from collections.abc import Iterable
from typing import Any

from common.fs.textfiles import read_text

_UNCONFINED_SYSTEM_PATHS = "systempaths=unconfined"
RESTART_POLICIES = ("no", "always", "unless-stopped", "on-failure")


def parse_restart_policy(text: str) -> dict[str, Any]:
    """Parse a value such as on-failure:3 to a RestartPolicy."""
    name, colon, count = text.partition(":")
    if name not in RESTART_POLICIES:
        raise ValueError(f"invalid restart policy {text!r}: must be one of {', '.join(RESTART_POLICIES)}")
    if not colon:
        return {"Name": name}
    if not count.isdigit() or name != "on-failure":
        raise ValueError(
            f"invalid restart policy {text!r}: only on-failure accepts a retry count, such as on-failure:3"
        )
    return {"Name": name, "MaximumRetryCount": int(count)}


def parse_security_options(options: Iterable[str]) -> dict[str, Any]:
    """Convert --security-opt values to HostConfig fields, inlining seccomp profiles and expanding `systempaths`."""
    values = list(options)
    inlined = inline_seccomp_profiles(option for option in values if option != _UNCONFINED_SYSTEM_PATHS)
    result: dict[str, Any] = {"MaskedPaths": [], "ReadonlyPaths": []} if _UNCONFINED_SYSTEM_PATHS in values else {}
    return {**result, "SecurityOpt": inlined} if inlined else result


def inline_seccomp_profiles(options: Iterable[str]) -> list[str]:
    """Replace the paths of seccomp profiles with their contents, since other machines do not have the files."""
    return [_inline_profile(option) for option in options]


def _inline_profile(option: str) -> str:
    name, _, value = option.partition("=")
    if not value and name != "no-new-privileges":
        name, _, value = option.partition(":")
    return (
        f"seccomp={_read_profile(value)}"
        if name == "seccomp" and value not in ("unconfined", "builtin", "")
        else option
    )


def normalize_capabilities(added: Iterable[str], dropped: Iterable[str]) -> tuple[list[str], list[str]]:
    """Return the sorted, full capability names to add and to drop. Adding wins, and a list with ALL collapses to just ALL."""
    add, drop = ({_capability(name) for name in names} for names in (added, dropped))
    add, drop = ({"ALL"} if "ALL" in names else names for names in (add, drop))
    return sorted(add), sorted(drop - add)


def _capability(name: str) -> str:
    full = name.upper()
    return "ALL" if full in ("ALL", "CAP_ALL") else full if full.startswith("CAP_") else f"CAP_{full}"


def _read_profile(path: str) -> str:
    try:
        return json.dumps(json.loads(read_text(path)), separators=(",", ":"))
    except OSError as error:
        raise ValueError(f"cannot read the seccomp profile {path}: {error.strerror or error}") from None
    except ValueError as error:
        raise ValueError(f"seccomp profile {path} is not valid JSON: {error}") from None


def build_healthcheck_test(command: str | None, disabled: bool) -> list[str] | None:
    """Build Healthcheck.Test, or return None if neither option was given."""
    if disabled:
        return ["NONE"]
    if command is None:
        return None
    return ["CMD-SHELL", command] if command else []
