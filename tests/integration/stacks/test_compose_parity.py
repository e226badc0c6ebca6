"""Checks that `docker compose up` and `shoal up` give containers the same environment and the same outcomes.

KNOWN_DIFFERENCES lists the exceptions, each with the sentence in the manual that documents it.
"""

import re
from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.harness.compose_comparison import ComposeComparison, ProjectRunner
from tests.harness.daemon import REPO, Daemon, daemon
from tests.harness.images import archive, busybox_archive, busybox_layer, layer
from tests.harness.plugins import requires_plugin
from tests.harness.wait import until

pytestmark = [pytest.mark.long, requires_plugin("compose")]

DATA = REPO / "tests" / "data" / "beside"
FILES = {
    "some.env": 'X="quoted"\nY=$FROM_SHELL # shown\n',
    "given/file": "given\n",
    "one.txt": "one\n",
    "secret.txt": "secret\n",
    "config.txt": "config\n",
    "script": "#!/bin/sh\necho ran\n",
    ".env": "VARIABLE=value\n",
}
PORTS = (8080, 8081, 8082, 8083, 8084, 8085, 8090, 8091)
# per service
EXPECTED_STARTS = {
    **dict.fromkeys(("db", "migrate", "web", "after", "fails", "no", "disabled", "killed"), 1),
    **dict.fromkeys(("never-healthy", "always-starting", "sick-later"), 1),
    "workers": 2,
    "scaled": 2,
    "thrice": 3,
    "gets-up": 3,
    "until-well": 2,
}
ROOT_OWNED_NOTE = "the files are read-only, and belong to root with mode 444"
KNOWN_DIFFERENCES = {
    r"files [-+]path: /(file|run/secrets/(file|named)) regular file": ROOT_OWNED_NOTE,
    r"files [+]mount: /(inline|secret) ro": ROOT_OWNED_NOTE,
}


@pytest.fixture(scope="module")
def daemons(shoald: Daemon, tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Daemon, Daemon]]:
    image = archive(
        [
            busybox_layer(),
            layer({"look": (DATA / "look").read_bytes(), "image": None, "image/file": b"of the image\n"}),
        ],
        ["look:latest"],
        {"Entrypoint": ["/look"], "Cmd": ["of", "image"], "Env": ["PATH=/bin:/usr/bin", "B=image", "E=image"]},
    )
    path = tmp_path_factory.mktemp("image") / "look.tar"
    path.write_bytes(image)
    with daemon() as other:
        other.docker("load", "-i", str(busybox_archive()))
        for node in (other, shoald):
            node.docker("load", "-i", str(path))
        yield other, shoald


@pytest.fixture
def comparison(
    request: pytest.FixtureRequest, daemons: tuple[Daemon, Daemon], tmp_path: Path
) -> Iterator[ComposeComparison]:
    """Yield both deployments, using the compose file named by the test's parameter."""
    deployments = ComposeComparison(*daemons, tmp_path, {**FILES, "compose.yaml": (DATA / request.param).read_text()})
    yield deployments
    if deployments.shoal.shoald.call_api("/services"):
        deployments.run("down", "-v")
    until(lambda: not deployments.shoal.containers(), "the tasks are removed")


def collect_output(runner: ProjectRunner) -> dict[str, Counter[str]]:
    """Return each service's log lines so far, plus lines that describe its container's configuration."""
    return {
        name: Counter(
            [*runner.shoald.docker("logs", containers[-1]["Id"]).splitlines(), *_describe_config(containers[-1])]
        )
        for name, containers in runner.containers().items()
    }


def _describe_config(container: dict[str, Any]) -> Iterator[str]:
    config = container["Config"]
    labels = (label for label in sorted(config["Labels"].items()) if not label[0].startswith(("com.docker.", "shoal.")))
    yield from (f"label: {name}={value}" for name, value in labels)
    yield f"logging: {container['HostConfig']['LogConfig']}"
    yield f"stop: {config.get('StopSignal')} {config.get('StopTimeout')}"


def differences(comparison: ComposeComparison) -> list[str]:
    compose, shoal = collect_output(comparison.compose), collect_output(comparison.shoal)
    names = sorted(compose.keys() | shoal.keys())
    pairs = [(name, compose.get(name, Counter()), shoal.get(name, Counter())) for name in names]
    return [
        f"{name} {sign}{line}"
        for name, compose_lines, shoal_lines in pairs
        for sign, lines in (("-", compose_lines - shoal_lines), ("+", shoal_lines - compose_lines))
        for line in lines.elements()
    ]


@pytest.mark.parametrize("comparison", ["programs.yaml"], indirect=True)
def test_containers_see_the_same_environment(comparison: ComposeComparison) -> None:
    comparison.run("up", "-d")
    for runner in comparison.sides:
        until(
            lambda runner=runner: all(_is_finished(containers) for containers in runner.containers().values()),
            "all services that exit have exited",
        )  # type: ignore[misc]
    diff_lines = differences(comparison)
    manual = (REPO / "docs" / "reference" / "services.md").read_text()
    for pattern, sentence in KNOWN_DIFFERENCES.items():
        assert sentence in manual
        assert any(re.match(pattern, line) for line in diff_lines), f"known difference no longer occurs: {pattern}"
    assert [line for line in diff_lines if not any(re.match(pattern, line) for pattern in KNOWN_DIFFERENCES)] == []


def _is_finished(containers: list[dict[str, Any]]) -> bool:
    """Return whether the service has exited, or only sleeps so that others can reach it."""
    return containers[-1]["State"]["Status"] == "exited" or containers[-1]["Config"]["Entrypoint"][0] == "sleep"


def collect_outcomes(runner: ProjectRunner) -> dict[str, object]:
    """Return the start counts, the initial start order of dependent services, and each service's state."""
    starts_file = runner.directory / "said" / "starts"
    starts = starts_file.read_text().split() if starts_file.exists() else []
    states = {}
    for name, containers in runner.containers().items():
        last, running = containers[-1]["State"], sum(container["State"]["Running"] for container in containers)
        states[name] = last["Status"], last["ExitCode"], last.get("Health", {}).get("Status"), running
    order = [name for name in starts if name in ("db", "migrate", "web", "after")]
    return {"starts": Counter(starts), "order": order[:4], **states}


@pytest.mark.parametrize("comparison", ["ends.yaml"], indirect=True)
def test_start_order_restarts_and_final_states_match(comparison: ComposeComparison) -> None:
    comparison.run("up", "-d")
    until(
        lambda: collect_outcomes(comparison.compose)["starts"] == EXPECTED_STARTS,
        lambda: f"all services have started: {collect_outcomes(comparison.compose)}",
        every=0.3,
    )
    _wait_until_equal(comparison, collect_outcomes)
    _wait_until_equal(comparison, lambda runner: {str(port): runner.fetch_pages(port) for port in PORTS})
    comparison.run("up", "-d")
    _wait_until_equal(comparison, collect_outcomes)
    comparison.run("down", "-v")
    killed = [(runner.directory / "said" / "killed").read_text() for runner in comparison.sides]
    assert killed == ["usr1\n"] * 2


def _wait_until_equal(comparison: ComposeComparison, observe: Callable[[ProjectRunner], dict[str, object]]) -> None:
    def different() -> dict[str, tuple[object, object]]:
        compose, shoal = observe(comparison.compose), observe(comparison.shoal)
        pairs = {key: (compose.get(key), shoal.get(key)) for key in compose.keys() | shoal.keys()}
        return {key: pair for key, pair in pairs.items() if pair[0] != pair[1]}

    until(lambda: not different(), lambda: f"the outcomes match (compose, shoal): {different()}", every=0.3)


@pytest.mark.parametrize("comparison", ["failures.yaml"], indirect=True)
def test_detached_up_fails_if_a_dependency_cannot_be_met(comparison: ComposeComparison) -> None:
    for name in ("after-tool", "after-failure", "after-exit"):
        comparison.run("up", "-d", name, fails=True)
        for runner in comparison.sides:
            assert {container["State"]["Status"] for container in runner.containers()[name]} <= {"created"}


@pytest.mark.parametrize("comparison", ["lifecycle.yaml"], indirect=True)
def test_optional_dependencies_local_images_networks_and_shutdown_order_match(comparison: ComposeComparison) -> None:
    for image in ("busybox", "look"):
        for runner in comparison.sides:
            (runner.directory / "said" / "ready").unlink(missing_ok=True)
            runner.shoald.docker("tag", image, "app")
        comparison.run("up", "-d")
        for runner in comparison.sides:
            until((runner.directory / "said" / "ready").exists, f"app runs the image {image}")
            assert runner.containers()["app"][-1]["Image"] == runner.shoald.call_api(f"/images/{image}/json")["Id"]
    for runner in comparison.sides:
        request = ("--rm", "--network", "shop_default", "busybox", "wget", "-qO-", "db")
        assert runner.shoald.docker("run", *request) == "ok\n"
        (runner.directory / "said" / "last-write").unlink()
    comparison.run("down")
    assert [(runner.directory / "said" / "last-write").read_text() for runner in comparison.sides] == ["ok\n"] * 2
