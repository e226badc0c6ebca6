"""Justifies each exception that the previous release did not have, with a scenario in which that release's result is wrong."""

from collections.abc import Callable
from typing import NamedTuple

from tests.harness.etcd import etcd
from tests.released.freeze import DIRECTORY
from tests.released.node import Node

_SCRIPTS = DIRECTORY / "corrections"


def _run_script(node: Node, name: str) -> str:
    output = node.run_shell(name, f". {_SCRIPTS}/helpers.sh; . {_SCRIPTS}/{name}.sh")
    return output.splitlines()[-1].removeprefix("result: ")


def _restart_with_empty_store(node: Node, name: str) -> str:
    [host] = node.lab.hosts
    node.run_shell(name, "project 'hostname: web'; shoal up --wait")

    with etcd(address=host.ip, inside=["nsenter", f"--net=/proc/{host.shoald.pid}/ns/net"]) as cluster:
        host.stop()
        node.run_shell(name, f"""mkdir -p /etc/shoal; echo 'store = "{cluster.store}"' >/etc/shoal/shoald.toml""")
        host.start()
        return host.shoal("service", "ls", "--format", "{{.Name}}").strip() or "no services"


class Correction(NamedTuple):
    """Holds the results of the previous release and of the checkout. `title` is that of the exception in the manual."""

    title: str
    wrong: str
    right: str
    is_development: bool = False
    scenario: Callable[[Node, str], str] = _run_script


CORRECTIONS = {
    "test-cleanup": Correction("Scope of `-v`", "empty", "rows", is_development=True),
    "rollback-of-rename": Correction("Detached volumes", "empty", "rows"),
    "second-database": Correction("Shared data store", "production staging", "production"),
    "later-line": Correction("Later lines", "db://app:revoked@db", "db://app:new@db"),
    "branch-migration": Correction("Builds of other files", "feature", "main"),
    "staging-build": Correction("Builds of other files", "feature", "main"),
    "shell-value": Correction("Values from the shell", "empty", "live"),
    "moved-path": Correction("Moved paths", "empty", "rows"),
    "shared-dependency": Correction("`up SERVICE` on a development node", "stopped", "running", is_development=True),
    "failed-migration": Correction("Development nodes", "running", "stopped", is_development=True),
    "docker-stop": Correction("Development nodes", "running", "stopped", is_development=True),
    "renewed-volume": Correction("Development nodes", "rows", "empty", is_development=True),
    "store": Correction("`store` setting", "no services", "store_web", scenario=_restart_with_empty_store),
    "restored-cache": Correction("Copied checkouts", "sample", "secret"),
    "abort-after-migration": Correction("Aborting `up SERVICE`", "exit code 0", "exit code 3"),
    "exec-variable": Correction("Variables without a value", "empty", "unset"),
    "start-dependencies": Correction("Stopped dependencies", "stopped", "running"),
    "hidden-logs": Correction("Hidden logs", "quiet test", "test"),
}
