"""Also compares what commands print, and which build the `image` name refers to on the node and in its registry."""

import json
import re
import signal
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from threading import Timer

from examples.lab.processes import load_factor
from tests.comparison.command import parse_command
from tests.comparison.history import NodeHistory
from tests.comparison.mismatches import Check
from tests.comparison.runner import SequenceRunner
from tests.comparison.scripts.project import TAG, ScriptProject
from tests.comparison.targets import COMMAND_TIMEOUT, Result, Target

_LOG_LINE = re.compile(r"^(.*\| )?(.*\d\d:\d\d:\d\d\S* )?output of (db|web|job)$", re.MULTILINE)
_NUMBER_LINE = re.compile(r"^(?:.*\| )?(?:\S*\d\d:\d\d:\d\d\S* )?(\d+)$", re.MULTILINE)


class ScriptRunner(SequenceRunner):
    project_type = ScriptProject
    _command_started_at = 0.0

    def do_compose(self, *arguments: str) -> None:
        self._command_started_at = time.time()
        super().do_compose(*arguments)

    def do_query(self, *arguments: str) -> None:
        """Run a command that must print the same words, in any order."""
        self._is_query = True
        super().do_compose(*arguments)

    def do_events(self, *services: str) -> None:
        """List the events of the last `compose` step."""
        arguments = ["events", "--json", *services]
        period = [f"--since={self._command_started_at:.6f}", f"--until={time.time():.6f}"]
        self._counts["step: events"] += 1

        def list_events(target: Target) -> Result:
            result = self._run_command([*arguments, *period], target)
            if target is self._docker and result.output.endswith("EOF\n"):
                result.code = 0  # Compose reports the end of the period as an error
            return result

        self._run_on_targets(arguments, list_events)

    def do_interrupt(self, service: str) -> None:
        """Run `up SERVICE`, and press Ctrl-C once it shows the service's output."""
        self._counts["step: interrupt"] += 1
        self._run_on_targets(["up", service], lambda target: _interrupt_up(target, self._projects[0].name, service))

    def _perform(self, step: str) -> None:
        self._is_query = False
        super()._perform(step)

    def _run_on_targets(self, arguments: list[str], run: Callable[[Target], Result]) -> None:
        with ThreadPoolExecutor() as pool:
            expected, *results = pool.map(run, self._targets)
        for node, result in zip(self._nodes.values(), results, strict=True):
            node.begin_step(parse_command(self._projects[0], arguments), expected, result)

    def _list_checks(self, node: NodeHistory) -> list[Check]:
        checks = super()._list_checks(node)
        for aspect, parse in self._select_parsers(node).items():
            checks.append(Check(aspect, parse(node.docker_result), parse(node.result)))

        project = self._projects[0]
        if "app" not in project.services:
            return checks

        readers = {"published build": _read_published_version}
        if node.is_development:
            readers |= {"tagged build": _read_tagged_version, "network label": _read_network_label}
        [target] = [target for target in self._nodes if target.name == node.name]
        for aspect, read in readers.items():
            checks.append(Check(aspect, read(self._docker, project), read(target, project)))
        return checks

    def _select_parsers(self, node: NodeHistory) -> dict[str, Callable[[Result], object]]:
        command = node.command
        if self._is_query:
            return {"listing": lambda result: tuple(sorted(result.stdout.split()))}
        if command.verb == "config" and "--format=json" in command.flags:
            return {"rendered environment": _parse_environment}
        if command.verb == "events":
            return {"events": _parse_events}
        if command.verb == "build" and "--no-cache" in command.flags:
            return {"build output": lambda result: "output of build" in result.output}
        if command.verb == "up" and "-d" not in command.flags:
            return {"attached logs": _describe_logs, "job lines": _count_job_lines}
        return {}


def _interrupt_up(target: Target, project: str, service: str) -> Result:
    output = ""
    with target.start_command(project, ["up", service]) as process:
        deadline = Timer(COMMAND_TIMEOUT * load_factor(), process.kill)
        deadline.start()
        for line in process.stdout:
            output += line
            if f"output of {service}" in line:
                break

        process.send_signal(signal.SIGINT)
        output += process.stdout.read()
        errors = process.stderr.read()
        deadline.cancel()
    return Result(process.returncode, output + errors, stdout=output)


def _describe_logs(result: Result) -> tuple[str, ...]:
    kinds = {
        f"{service} (prefix: {bool(prefix)}, timestamp: {bool(timestamp)})"
        for prefix, timestamp, service in _LOG_LINE.findall(result.stdout)
    }
    return tuple(sorted(kinds))


def _count_job_lines(result: Result) -> int:
    return len(_NUMBER_LINE.findall(result.stdout))


def _parse_environment(result: Result) -> str:
    if result.code:
        return ""
    return json.loads(result.stdout)["services"]["web"]["environment"]["VALUE"]


def _parse_events(result: Result) -> tuple[tuple[str, str], ...]:
    """Return only starts and exits, because a node replaces the containers that Docker reuses."""
    events = map(json.loads, result.stdout.splitlines())
    return tuple(sorted((event["service"], event["action"]) for event in events if event["action"] in ("start", "die")))


def _read_network_label(target: Target, project: ScriptProject) -> str:
    networks = target.engine.call_api("/networks", filters={"name": [f"{project.name}_default"]})
    return "".join(network["Labels"].get("version", "") for network in networks)


def _read_tagged_version(target: Target, project: ScriptProject) -> str:
    images = target.engine.call_api("/images/json", filters={"reference": [project.built_image]})
    return "".join(image["Labels"]["version"] for image in images)


def _read_published_version(target: Target, project: ScriptProject) -> str:
    root = target.registry_data / "docker/registry/v2"
    link = root / "repositories" / project.name / "_manifests/tags" / TAG / "current/link"
    if not link.exists():
        return ""
    manifest = _read_blob(root, link.read_text())
    return _read_blob(root, manifest["config"]["digest"])["config"]["Labels"]["version"]


def _read_blob(root: Path, digest: str) -> dict:
    name = digest.removeprefix("sha256:")
    return json.loads((root / "blobs/sha256" / name[:2] / name / "data").read_text())
