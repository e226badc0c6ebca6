"""Validates generated configurations with HAProxy itself."""

import os
import re
import socket
import subprocess
from pathlib import Path

from worker.proxy.configuration import render_haproxy_files
from worker.proxy.layout import (
    CHROOT_DIR,
    HELD_BACKENDS_FILE,
    INTERNAL_SOCKETS,
    LISTED_CRT_LIST_FILE,
    LISTED_HOSTS_MAP,
    PREFERRED_SERVERS_MAP,
    SHARES_MAP,
    certificate_path,
)
from worker.proxy.local_ca import make_placeholder_certificate
from worker.proxy.log_records import LOG_FD_VARIABLE
from worker.proxy.plan import ProxyConfigPlan, tls_hostnames
from worker.proxy.slots import ServerSlots


def haproxy_config_errors(plan: ProxyConfigPlan, servers: ServerSlots, directory: Path) -> str:
    """Return the errors from `haproxy -c`, or "" if the configuration is valid. `directory` must be empty."""
    pems = {certificate_path(name): make_placeholder_certificate(name) for name in tls_hostnames(plan.sites)}
    for name, data in {
        **render_haproxy_files(plan, servers),
        **pems,
        HELD_BACKENDS_FILE: b"",
        PREFERRED_SERVERS_MAP: b"",
        SHARES_MAP: b"",
        LISTED_HOSTS_MAP: b"",
        LISTED_CRT_LIST_FILE: b"",
        f"{CHROOT_DIR}/none": b"",
    }.items():
        (directory / name).parent.mkdir(exist_ok=True)
        (directory / name).write_bytes(data)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        fd_variables = [
            "ADMIN",
            LOG_FD_VARIABLE,
            *INTERNAL_SOCKETS,
            *(f"{part}{n}" for part in ("PLAIN", "SECURE") for n in range(2)),
        ]
        env = {**os.environ, "CONNECTIONS": "100", **dict.fromkeys(fd_variables, str(listener.fileno()))}
        command = ["haproxy", "-c", "-f", "haproxy.cfg"]
        result = subprocess.run(
            command, cwd=directory, env=env, pass_fds=[listener.fileno()], capture_output=True, text=True, check=False
        )
    alerts = "\n".join(re.findall(r".*ALERT.*(?:\n[ \t].*)*", result.stderr))
    return alerts or (result.stderr if result.returncode else "")
