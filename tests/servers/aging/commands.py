"""Runs every read-only command against the cluster, and looks for internal errors."""

import os
import re
import shlex
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from string import Formatter

from examples.lab.host import Host
from examples.lab.processes import load_factor
from tests.harness import warm
from tests.servers.aging.site import CheckFailed, Site

COMMAND_TIMEOUT = 60  # seconds, on an idle machine
CONCURRENT_COMMANDS = 3  # they mostly wait for the cluster
INTERNAL_ERROR = re.compile(r"internal error|Traceback \(most recent call last\)")

# `{kind}` stands for one object of that kind, a different one in each pass, and `{kinds}` for all of them.
# A command is skipped while the cluster has no such object.
READ_ONLY_COMMANDS = (
    "cluster backup-schedule show",
    "cluster dashboard status",
    "compose config --stored",
    "compose events --since 1h --until 0s",
    "compose images",
    "compose logs --tail 5",
    "compose ls",
    "compose port nginx 80",
    "compose ps --all",
    "compose stats --no-stream",
    "compose top",
    "compose version",
    "compose volumes",
    "config inspect --pretty {configs}",
    "config ls",
    "container diff {container}",
    "container inspect {containers}",
    "container port {container}",
    "container top {container}",
    "context inspect cluster",
    "context ls",
    "context show",
    "doctor",
    "env ls",
    "events --audit --since 1h --until 0s",
    "image history {image}",
    "image inspect {images}",
    "images",
    "info",
    "inspect {services} {nodes} {networks}",
    "logs --tail 5 web",
    "network doctor",
    "network inspect --verbose {networks}",
    "network ls",
    "node inspect --pretty {nodes}",
    "node ls",
    "node ok-to-stop {node}",
    "node ps {nodes}",
    "node rebalance --dry-run",
    "node stats",
    "notify ls",
    "preview ls",
    "plan",
    "ps --all --cluster",
    "registry credentials",
    "registry df",
    "registry ls",
    "registry tags {repository}",
    "secret inspect --pretty {secrets}",
    "secret ls",
    "service history {job}",
    "service inspect --pretty {services}",
    "service logs --tail 5 {service}",
    "service ls",
    "service pins",
    "service ps --no-trunc {services}",
    "stack config --compose-file compose.yaml --skip-interpolation",
    "stack diff",
    "stack history {stack}",
    "stack logs --tail 5 {stack}",
    "stack ls",
    "stack ps {stack}",
    "stack services {stack}",
    "stack webhook show {stack}",
    "stats --since 1h",
    "status",
    "status --all",
    "swarm ca",
    "swarm join-token worker",
    "swarm unlock-key",
    "system df --verbose",
    "user inspect {users}",
    "user ls",
    "user tokens {user}",
    "version",
    "volume inspect {volumes}",
    "volume ls",
    "volume ls --cluster",
    "volume snapshots {target}",
    "volume target key {target}",
    "volume target ls",
    "web hostnames {service}",
    "web ls",
    "web requests",
    "web trust --print",
    "who-uses {volume}",
)
# These report a state through their exit code, or fail while there is nothing to show.
_MAY_FAIL = (
    "cluster backup-schedule show",
    "compose port",
    "doctor",
    "node ok-to-stop",
    "plan",
    "stack diff",
    "stack webhook show",
    "status",
    "swarm unlock-key",
    "web trust",
)
_OBJECT_LISTS = {
    "config": "config ls --quiet",
    "container": "ps --quiet",
    "image": "images --quiet",
    "network": "network ls --quiet",
    "node": "node ls --quiet",
    "repository": "registry ls --quiet",
    "secret": "secret ls --quiet",
    "service": "service ls --quiet",
    "job": "service ls --quiet --filter name=gallery_cleanup",
    "stack": "stack ls --format {{.Name}}",
    "target": "volume target ls --quiet",
    "user": "user ls --quiet",
    "volume": "volume ls --quiet",
}


def cli_command(site: Site, manager: Host, *arguments: str) -> list[str]:
    """Return a command line that the fork server can start. It skips SSH, which would start an interpreter on the server."""
    return site.outside(sys.executable, "-m", "shoal", "-H", manager.url, *arguments)


def cli_environment(site: Site) -> dict[str, str]:
    laptop = site.servers.laptop.directory
    settings = {"HOME": site.directory, "SHOAL_CONFIG": laptop / "shoal", "DOCKER_CONFIG": laptop / "docker"}
    return os.environ | {name: str(value) for name, value in settings.items()}


def _run(site: Site, manager: Host, command: str) -> str:
    """Run one command, and return its standard output. Raises CheckFailed."""
    with warm.Popen(
        cli_command(site, manager, *shlex.split(command)),
        cwd=site.directory,
        env=cli_environment(site),
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    ) as process:
        try:
            output, errors = process.communicate(timeout=COMMAND_TIMEOUT * load_factor())
        except subprocess.TimeoutExpired:
            process.kill()
            raise CheckFailed(f"`shoal {command}` hangs on {manager.name}") from None

    own_output = errors if "logs" in command.split() else output + errors  # the application logs its own tracebacks
    has_failed = process.returncode != 0 and not command.startswith(_MAY_FAIL)
    if has_failed or INTERNAL_ERROR.search(own_output):
        raise CheckFailed(f"`shoal {command}` exited with {process.returncode} on {manager.name}:\n{output}{errors}")
    return output


def _expand_commands(objects: dict[str, list[str]], turn: int) -> Iterator[str]:
    values = {}
    for kind, names in objects.items():
        if names:
            values[kind] = names[turn % len(names)]
            values[f"{kind}s"] = " ".join(names)

    for template in READ_ONLY_COMMANDS:
        fields = {field for _, field, _, _ in Formatter().parse(template) if field}
        if fields <= values.keys():
            yield template.format(**values)


def check_read_only_commands(site: Site, manager: Host, turn: int) -> int:
    """Return the number of commands that ran. Raises CheckFailed with all failures."""

    def list_objects() -> dict[str, list[str]]:
        return {kind: _run(site, manager, command).split() for kind, command in _OBJECT_LISTS.items()}

    objects = list_objects()
    commands = [*_expand_commands(objects, turn)]
    with ThreadPoolExecutor(CONCURRENT_COMMANDS) as executor:
        results = {command: executor.submit(_run, site, manager, command) for command in commands}

    failures = {}
    for command, result in results.items():
        try:
            result.result()
        except CheckFailed as error:
            failures[command] = str(error)

    if failures:  # the cluster removes old containers and images in the background
        removed = set().union(*objects.values()).difference(*list_objects().values())
        failures = {
            command: text
            for command, text in failures.items()
            if INTERNAL_ERROR.search(text) or removed.isdisjoint(command.split())
        }
    if failures:
        raise CheckFailed("\n".join(failures.values()))
    return len(commands)
