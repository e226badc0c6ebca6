"""Images of services that have `build`: built by the daemon, pushed to the cluster's registry, so that every node has them."""

from __future__ import annotations

import sys
from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager
from typing import Any

from cli.api.client import Client
from cli.api.errors import ApiError, CliError, ConnectError
from cli.api.urls import image as image_path
from cli.build.sending import building
from cli.compose.find import Project
from cli.credentials import header
from cli.service.pinning import meaning
from cli.show.build import Board, Work
from cli.show.lines import Lines
from cli.show.progress import bar
from cli.stack.node import Node
from cli.stack.recipe import Build, to_build
from cli.stack.request import deploy, deployment, stack_path
from cli.stack.shared_images import built_image_name, find_image_builders
from common.compose.faults import Fault
from common.notation.references import split_reference
from common.reference import DEFAULT_DOMAIN, parse_reference

FAILED = 17  # the exit code of a build that failed, as docker compose has it


def build_all(node: Node, project: Project, lines: Lines) -> dict[str, tuple[str, str]]:
    """(image, digest) by service; the digest is "" where the image stays on this, the only node. Raises CliError before anything is
    built where the managers refuse the file."""
    if not (builds := to_build(project)):
        return {}
    address, client = _reached(node, builds), node.client
    found: dict[str, tuple[str, str]] = {}
    images = {name: str(service.get("image") or "") for name, service in project.compose["services"].items()}
    unbuilt = {name: (_image(project, name, address) if name in builds else images[name], "") for name in images}
    deploy(node, project, deployment(node, project, unbuilt), dry_run=True)
    made: list[tuple[Build, str]] = []
    for name, build in builds.items():
        image, build = _image(project, name, address), build.with_images(images)
        images[name] = id = next((id for other, id in made if other == build), "")
        if id:  # services may share one `build`
            _tag(client, id, image)
        else:
            with _failing(project, name):
                images[name] = id = _build(client, build, image, _OneLine(lines, name))
            made.append((build, id))
        before = next((other for other in found if (_image(project, other, address), images[other]) == (image, id)), "")
        found[name] = found.get(before) or (_push(client, image, name, lines) if address else _kept(client, image, id))
        lines.set(name, f"{'pushed' if address else 'built'} {image}")
    lines.end()
    return found


def built_before(node: Node, project: Project) -> dict[str, tuple[str, str]]:
    """The same without building: what the images' names mean now. Raises CliError where one was never built."""
    if not (builds := to_build(project)):
        return {}
    address = _reached(node, builds)
    found = {}
    for name in dict.fromkeys([*(project.only or builds), *find_image_builders(project).values()]):
        if name in builds:
            image = _image(project, name, address)
            if (known := _known(node.client, image, in_registry=bool(address))) is None:
                raise CliError(f"service {name} has no image: {image} was never built. Leave --no-build out", FAILED)
            found[name] = known
    return found


def _reached(node: Node, builds: Collection[str]) -> str:
    """Where the images go to, "" where they stay here. Raises CliError where the other nodes could not get them."""
    if not node.registry and not node.alone:
        raise CliError(
            f"service {next(iter(builds))} is built here, and the cluster's other nodes cannot get its image: this node's registry "
            "is off. Start the daemon with --registry localhost:5000",
            FAILED,
        )
    return node.registry


def _known(client: Client, image: str, *, in_registry: bool) -> tuple[str, str] | None:
    if in_registry:
        digest = meaning(client, image).get("Digest")
        return (image, digest) if digest else None
    try:
        return _kept(client, image, client.get(image_path(image, "json"))["Id"])
    except ApiError as error:
        if error.status != 404:
            raise
        return None


def present_images(node: Node, project: Project) -> dict[str, tuple[str, str]]:
    """Those that the services have now, or would have."""
    builds = to_build(project)
    if not builds:
        return {}
    try:
        last = node.client.get(stack_path(project.name))["Revisions"][-1]
    except (ApiError, IndexError):
        last = {}
    known = (last.get("Project") or {}).get("services") or {}
    pins = last.get("Images") or {}
    return {
        name: (
            known.get(name, {}).get("image") or _image(project, name, node.registry),
            pins.get(name, {}).get("Digest", ""),
        )
        for name in builds
    }


def _image(project: Project, service: str, registry: str) -> str:
    """In the cluster's registry, under the name that the file gives it there or elsewhere."""
    found = parse_reference(built_image_name(project, service)).tagged()
    path = found.path.removeprefix("library/") if found.domain == DEFAULT_DOMAIN else found.path
    return f"{registry}/{path}:{found.tag}" if registry else f"{path}:{found.tag}"


@contextmanager
def _failing(project: Project, service: str) -> Iterator[None]:
    """Within the block every failure is that of a build, told with its place in the file."""
    try:
        yield
    except ConnectError:
        raise
    except CliError as error:
        from cli.build.folder import NoDockerfile

        if error.exit_code == FAILED:
            raise
        reason = error.reason if isinstance(error, ApiError) else error.message
        if isinstance(error, NoDockerfile):
            reason = f"there is no {error.path}: name the Dockerfile by build.dockerfile"
        raise CliError(project.compose.sentence(Fault(f"services.{service}.build", reason)), FAILED) from None


def _build(client: Client, build: Build, image: str, board: Board) -> str:
    """The image's id."""
    id = ""
    with building(client, build.query | {"t": [image, *build.query["t"]]}, build.sources) as events:
        for document in events:
            if document.get("error"):
                raise CliError(str(document["error"]), FAILED)
            id = (document.get("aux") or {}).get("ID") or id
            board.take(document)
    return id


def _push(client: Client, image: str, service: str, lines: Lines) -> tuple[str, str]:
    repository, tag = split_reference(image)
    digest, parts = "", dict[str, Mapping[str, Any]]()
    with client.stream("POST", image_path(repository, "push"), query={"tag": tag}, headers=_NO_ACCOUNT) as response:
        for message in response.documents():
            if message.get("error"):
                raise ApiError(500, f"pushing {image} failed: {message['error']}", FAILED)
            digest = (message.get("aux") or {}).get("Digest") or digest
            if detail := message.get("progressDetail"):
                parts[str(message.get("id"))] = detail
            done, total = (sum(part.get(key) or 0 for part in parts.values()) for key in ("current", "total"))
            lines.set(service, f"pushing {bar(done, total)}" if total else "pushing", "yellow", passing=True)
    return image, digest


_NO_ACCOUNT = {"X-Registry-Auth": header({})}


def _tag(client: Client, id: str, image: str) -> None:
    repository, tag = split_reference(image)
    client.post(image_path(id, "tag"), repo=repository, tag=tag)


def _kept(client: Client, image: str, id: str) -> tuple[str, str]:
    """Under a tag of its content, so that a changed image is another one."""
    repository, _ = split_reference(image)
    tag = id.partition(":")[2][:12]
    client.post(image_path(image, "tag"), repo=repository, tag=tag)
    return f"{repository}:{tag}", ""


class _OneLine(Board):
    """A build as one line: its present step. What a step that failed had said stays."""

    def __init__(self, lines: Lines, service: str) -> None:
        super().__init__(sys.stderr)
        self._lines, self._service = lines, service
        lines.set(service, "building", "yellow")

    def begun(self, work: Work) -> None:
        self._lines.set(self._service, f"building {work.name}", "yellow", passing=True)

    def ended(self, work: Work, failure: str) -> None:
        if failure:
            self._lines.say("\n".join(["------", f" > {work.name}:", *work.lines, "------"]))

    def said(self, text: str) -> None: ...

    def say(self, line: str) -> None:
        self._lines.say(line)
