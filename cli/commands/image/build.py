"""Implements `shoal build`."""

from __future__ import annotations

import base64
import json
import os
import sys
from collections.abc import Iterable, Sequence
from contextlib import nullcontext, redirect_stdout
from tempfile import TemporaryFile
from typing import IO, Any, NamedTuple

import click

from cli.api.errors import CliError
from cli.build.named_contexts import parse_named_context
from cli.build.outputs import STDOUT, FileOutput, ImageOutput, parse_output, write_file_output
from cli.build.request import BuildSources, parse_build_secret, stream_build
from cli.build.ssh_agents import SshAgent, parse_ssh_agent
from cli.flags.command import ShoalCommand
from cli.flags.field import (
    build_request_body,
    option_group,
    request_field_flag,
    request_field_list_option,
    request_field_option,
)
from cli.flags.typed import read_options
from cli.flags.types import BYTES, LABEL, OptionValueType
from cli.names.arguments import name_argument
from cli.session import CliSession
from cli.show.build import BuildDisplay, create_build_display
from common.notation.devices import parse_ulimit
from common.notation.networks import parse_add_host_flag
from common.notation.pairs import collect_labels
from common.text.booleans import parse_bool

_PROJECT_BUILD_FLAGS = ("--build-arg", "--no-cache", "--pull", "--quiet")  # these also apply to a compose project


def _parse_build_arg(text: str) -> tuple[str, str | None]:
    """Parse NAME[=VALUE]. A bare NAME uses the environment variable, or the Dockerfile's default if that is unset."""
    key, equals, value = text.partition("=")
    if not key:
        raise ValueError(
            f"invalid build argument {text!r}: expected NAME=VALUE, or NAME to use the value from the environment"
        )
    return key, value if equals else os.environ.get(key)


def _parse_cache_from(text: str) -> str:
    """Return the image of a --cache-from value, which may use BuildKit's form type=registry,ref=IMAGE."""
    kind, _, rest = text.partition(",")
    if not kind.startswith("type="):
        return text
    if kind != "type=registry" or not rest.startswith("ref="):
        raise ValueError(f"unsupported cache source {text!r}: expected an image name or type=registry,ref=IMAGE")
    return rest.removeprefix("ref=")


def _parse_cache_to(text: str) -> str:
    if text != "inline" and "type=inline" not in text.split(","):
        raise ValueError(f"unsupported cache destination {text!r}: use type=inline, and pass the image to --cache-from")
    return text


def _parse_provenance(text: str) -> str:
    if parse_bool(text, empty=False) is not False:
        raise ValueError("provenance attestations are not supported: use --provenance=false")
    return text


def _merge_name_lists(lists: Iterable[str]) -> str:
    """Merge comma-separated lists into one JSON array."""
    return json.dumps([name for text in lists for name in text.split(",") if name])


def _parse_progress(text: str) -> str:
    if text not in ("auto", "plain", "tty", "quiet"):
        raise ValueError(f"invalid progress mode {text!r}: must be auto, plain, tty or quiet")
    return text


_options = option_group(
    request_field_list_option("extrahosts", "--add-host", type=OptionValueType("host", parse_add_host_flag), help=(
        "Add a host-to-IP mapping for RUN (NAME:ADDRESS)"
    )),
    request_field_list_option("buildargs", "--build-arg", type=OptionValueType("NAME=VALUE", _parse_build_arg),
                              shape=dict, help="Set a build-time variable"),
    click.option(
        "--build-context", "contexts", multiple=True, type=OptionValueType("NAME=LOCATION", parse_named_context),
        help="Additional context for COPY --from=NAME and FROM NAME: a directory, git URL or docker-image://IMAGE",
    ),
    request_field_list_option("cachefrom", "--cache-from", type=OptionValueType("image", _parse_cache_from), shape=json.dumps,
        help="Image to use as a cache source"),
    click.option("--cache-to", multiple=True, type=OptionValueType("type=inline", _parse_cache_to),
        help="Has no effect, because every image can be a cache source"),
    request_field_option("cgroupparent", "--cgroup-parent", help="Parent cgroup for RUN instructions"),
    click.option("--compress", is_flag=True, help="Compress the build context with gzip"),
    request_field_option("cpuperiod", "--cpu-period", type=int, help="CPU CFS period for RUN, in microseconds"),
    request_field_option("cpuquota", "--cpu-quota", type=int, help="CPU CFS quota for RUN, in microseconds"),
    request_field_option("cpushares", "-c", "--cpu-shares", type=int, help="CPU shares for RUN (relative weight)"),
    request_field_option("cpusetcpus", "--cpuset-cpus", help="CPUs in which to allow execution (0-3, 0,1)"),
    request_field_option("cpusetmems", "--cpuset-mems", help="Memory nodes in which to allow execution (0-3, 0,1)"),
    click.option("-f", "--file", "dockerfile", default="", metavar="FILE", help="Path to the Dockerfile, or - for STDIN"),
    click.option("--iidfile", default="", metavar="FILE", help="Write the image ID to a file"),
    click.option("--label", "label", multiple=True, type=LABEL, help="Set a label on the image"),
    click.option("--load", is_flag=True, help="Keep the image on the node (the default, unless --output writes files)"),
    request_field_option("memory", "-m", "--memory", type=BYTES, help="Memory limit for RUN (e.g. 512m)"),
    request_field_option("memswap", "--memory-swap", type=BYTES, help="Memory plus swap limit for RUN (-1 for unlimited swap)"),
    request_field_option("networkmode", "--network", help="Network for RUN: default, none, host or a network name"),
    request_field_flag("nocache", "--no-cache", help="Do not use the cache"),
    request_field_list_option("nocachefilter", "--no-cache-filter", shape=_merge_name_lists,
        help="Comma-separated stages to build without the cache"),
    click.option("-o", "--output", multiple=True, type=OptionValueType("output", parse_output),
        help="Destination: DIRECTORY, - for a tar on STDOUT, type=local|tar,dest=PATH or type=docker|image|registry"),
    request_field_option("platform", "--platform", help="Target platform (e.g. linux/arm64)"),
    click.option(
        "--progress", default="auto", type=OptionValueType("mode", _parse_progress), help=(
            "Progress output: auto, plain, tty or quiet (default auto)"
        )
    ),
    click.option("--provenance", type=OptionValueType("false", _parse_provenance),
        help="Has no effect, because images get no attestations"),
    request_field_flag("pull", "--pull", help="Always try to pull newer base images"),
    click.option("--push", is_flag=True, help="Push the image's tags after the build"),
    click.option("-q", "--quiet", is_flag=True, help="Only print the image ID"),
    click.option(
        "--secret", "secrets", multiple=True, type=OptionValueType("secret", parse_build_secret),
        help="Secret for RUN --mount=type=secret: id=NAME,src=FILE or id=NAME,env=VARIABLE",
    ),
    request_field_option("shmsize", "--shm-size", type=BYTES, help="Size of /dev/shm for RUN"),
    request_field_flag("squash", "--squash", help="Squash the newly built layers into one"),
    click.option(
        "--ssh", "agents", multiple=True, type=OptionValueType("agent", parse_ssh_agent),
        help="SSH agent socket or key for RUN --mount=type=ssh: default or ID=PATH",
    ),
    request_field_list_option("t", "-t", "--tag", help="Image name, as NAME[:TAG]"),
    request_field_option("target", "--target", help="Target build stage"),
    request_field_list_option("ulimits", "--ulimit", type=OptionValueType("name=soft:hard", parse_ulimit),
                              shape=json.dumps, help="Ulimit for RUN instructions"),
)  # fmt: skip


@click.command(
    cls=ShoalCommand,
    usage="[PATH|URL|-]",
    examples=[
        "shoal build -t web:1.2 .",
        "shoal build --push -t registry.example.com/web:1.2 .",
        "shoal build --target artifacts -o dist .",
        "shoal build -f docker/Dockerfile.prod --target web --build-arg VERSION=1.2 .",
        "shoal build --secret id=token,env=TOKEN -t web .",
        "shoal build -t web https://github.com/example/web.git#v1.2:docker",
        "shoal build -t tiny - < Dockerfile",
        "tar cz . | shoal build -t web -",
    ],
)
@_options
@name_argument("PATH|URL|-", "place", required=False, default=None)
@click.pass_context
def build(
    ctx: click.Context,
    /,
    compress: bool,
    dockerfile: str,
    iidfile: str,
    label: tuple[tuple[str, str], ...],
    progress: str,
    quiet: bool,
    secrets: tuple[tuple[str, bytes], ...],
    contexts: tuple[tuple[str, str], ...],
    agents: tuple[SshAgent, ...],
    place: str | None,
    **_: Any,
) -> None:
    """The context is a directory, a tar archive, STDIN (-), a git repository (URL#REF:DIRECTORY) or the URL of an archive.

    Without a context, builds the services of the project in the current directory.
    """
    if place is None:
        _build_current_project(ctx)
        return
    sources = BuildSources(place, dockerfile, None, secrets, dict(contexts), agents)
    outputs = read_options(_OutputFlags, ctx.params)
    query = outputs.extend_query(_build_query(ctx, label))
    display = create_build_display(progress, quiet=quiet)

    with TemporaryFile() if outputs.files else nullcontext() as archive:
        image = _run_build(ctx.obj, query, sources, display, archive, compress=compress)
        if archive:
            for output in outputs.files:
                write_file_output(output, archive)
    if outputs.pushes:
        _push_tags(ctx.obj, query["t"], quiet=quiet or progress == "quiet")

    is_stdout_taken = any(output.destination == STDOUT for output in outputs.files)
    _report_image_id(image, iidfile, quiet=quiet and not is_stdout_taken)


class _OutputFlags(NamedTuple):
    output: Sequence[ImageOutput | FileOutput]
    load: bool
    push: bool

    @property
    def files(self) -> list[FileOutput]:
        return [output for output in self.output if isinstance(output, FileOutput)]

    @property
    def images(self) -> list[ImageOutput]:
        return [output for output in self.output if isinstance(output, ImageOutput)]

    @property
    def pushes(self) -> bool:
        return self.push or any(output.push for output in self.images)

    def extend_query(self, query: dict[str, Any]) -> dict[str, Any]:
        if names := [name for output in self.images for name in output.names]:
            query = query | {"t": query.get("t") or names}
        if self.pushes and not query.get("t"):
            raise click.UsageError("tag is needed when pushing to registry: pass --tag NAME")
        if not self.files:
            return query

        exporters = [{"Type": "tar"}]
        if self.load or self.push or self.images:
            exporters.append({"Type": "moby"})
        return query | {"outputs": json.dumps(exporters)}


def _push_tags(session: CliSession, names: Iterable[str], *, quiet: bool) -> None:
    from cli.commands.image.remote import push_image
    from common.notation.references import split_image_reference

    with redirect_stdout(sys.stderr):  # like the rest of a build's progress
        for name in names:
            repository, tag = split_image_reference(name)
            push_image(session, repository, tag or "latest", quiet=quiet)


class _ProjectBuildFlags(NamedTuple):
    build_arg: Sequence[tuple[str, str | None]]
    no_cache: bool | None
    pull: bool | None
    quiet: bool


def _build_current_project(ctx: click.Context) -> None:
    from cli.commands.compose.images import build_services
    from cli.stack.current import load_current_project, require_current_project

    defaults = ctx.command.make_context(ctx.info_name, []).params
    for option in ctx.command.params:
        is_given = ctx.params.get(option.name) != defaults.get(option.name)
        if is_given and option.opts[-1] not in _PROJECT_BUILD_FLAGS:
            raise click.UsageError(f"Missing argument 'PATH|URL|-': {option.opts[-1]} requires a build context")
    require_current_project(ctx.obj, "PATH|URL|-")
    flags = read_options(_ProjectBuildFlags, ctx.params)
    project = load_current_project(ctx.obj)
    build_services(
        ctx.obj, project, dict(flags.build_arg), no_cache=bool(flags.no_cache), pull=bool(flags.pull), quiet=flags.quiet
    )


def _build_query(ctx: click.Context, label: Iterable[tuple[str, str]]) -> dict[str, Any]:
    """Build the POST /build query from the given options and labels."""
    query: dict[str, Any] = {"version": "1", "rm": True, "forcerm": True, **build_request_body(ctx)}
    if labels := collect_labels((), label):
        query["labels"] = labels
    return query


def _run_build(
    session: CliSession,
    query: dict[str, Any],
    sources: BuildSources,
    display: BuildDisplay,
    archive: IO[bytes] | None,
    *,
    compress: bool,
) -> str:
    """Run the build and return the image ID. `archive` receives exported files.

    Raises CliError with the exit code of a failed step.
    """
    image = ""
    with stream_build(session.client, query, sources, compress=compress) as events, display.activate():
        for event in events:
            if event.get("error"):
                detail = event.get("errorDetail") or {}
                raise CliError(str(event["error"]), int(detail.get("code") or 1))
            if archive and "archive" in event:
                archive.write(base64.b64decode(event["archive"]))
                continue
            image = (event.get("aux") or {}).get("ID") or image
            display.handle_event(event)
    if not image:
        raise CliError("the build finished without producing an image")
    return image


def _report_image_id(image: str, iidfile: str, *, quiet: bool) -> None:
    if iidfile:
        try:
            with open(iidfile, "w", encoding="ascii") as file:
                file.write(image)
        except OSError as error:
            raise CliError(f"cannot write {iidfile}: {error.strerror or error}") from None
    if quiet:
        print(image)
