"""Compares what a node shows after a step with what Docker shows."""

from collections.abc import Iterator
from dataclasses import dataclass
from itertools import product
from pathlib import PurePath

from tests.comparison.containers import NAMESPACE_KINDS, ContainerView, parse_report
from tests.comparison.project import DATA_PATHS
from tests.comparison.targets import Observation, Result


@dataclass(frozen=True)
class Check:
    """One compared value. It is a mismatch if `docker` and `shoal` differ."""

    aspect: str
    docker: object
    shoal: object
    service: str = ""
    token: str = ""
    is_one_off: bool = False
    is_promise: bool = False  # `docker` is what the manual promises

    def __str__(self) -> str:
        subject = " ".join(filter(None, (self.aspect, self.service, self.token)))
        source = "in the manual" if self.is_promise else "with Docker"
        return f"{subject}: {self.docker!r} {source}, {self.shoal!r} with Shoal"


def compare_results(docker: Result, shoal: Result, service: str) -> Iterator[Check]:
    yield Check("exit code", docker.code, shoal.code)
    if shoal.refusal:
        yield Check("refusal", "", shoal.refusal)
    expected = parse_report(docker.output)
    actual = parse_report(shoal.output)
    if expected and actual:
        yield from _compare_containers(expected, actual, service=service, is_one_off=True)
    elif expected and shoal.code == 0:
        yield Check("output", docker.output, shoal.output, service)


def compare_observations(docker: Observation, shoal: Observation) -> Iterator[Check]:
    for token in sorted(docker.stored_tokens | shoal.stored_tokens):
        yield Check("stored data", token in docker.stored_tokens, token in shoal.stored_tokens, token=token)
    for token in sorted(docker.stored_tokens.keys() & shoal.stored_tokens.keys()):
        yield Check("intact data", docker.stored_tokens[token], shoal.stored_tokens[token], token=token)
    for service in sorted({*docker.services, *shoal.services, *shoal.running}):
        yield Check("state", docker.describe_state(service), shoal.describe_state(service), service)
        for expected, actual in zip(docker.running.get(service, ()), shoal.running.get(service, ()), strict=False):
            yield from _compare_containers(expected, actual, service=service)
            for path in DATA_PATHS:
                yield Check("mount", expected.describe_source(path), actual.describe_source(path), service)
            yield Check(
                "networks", (*docker.describe_networks(expected),), (*shoal.describe_networks(actual),), service
            )

    running = sorted(docker.running.keys() & shoal.running.keys())
    for service in running:
        if docker.ports.get(service) or shoal.ports.get(service):
            yield Check("ports", docker.ports.get(service, ()), shoal.ports.get(service, ()), service)
    for service, kind in product(running, NAMESPACE_KINDS):
        peers = [
            tuple(other for other in running if side.shares_namespace(service, other, kind)) for side in (docker, shoal)
        ]
        yield Check(f"{kind} namespace", *peers, service)


def _compare_containers(docker: ContainerView, shoal: ContainerView, **subject) -> Iterator[Check]:
    yield Check("image", docker.image, shoal.image, **subject)
    yield Check("environment", docker.environment, shoal.environment, **subject)
    if docker.files or shoal.files:
        yield Check("files", tuple(sorted(docker.files)), tuple(sorted(shoal.files)), **subject)
    if docker.secrets or shoal.secrets:
        yield Check("secrets", tuple(sorted(docker.secrets)), tuple(sorted(shoal.secrets)), **subject)
    for token in sorted({PurePath(path).name for path in docker.tokens | shoal.tokens}):
        yield Check("visible data", docker.find_token(token), shoal.find_token(token), token=token, **subject)
