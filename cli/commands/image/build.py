"""Implements `shoal build`."""

from __future__ import annotations

import json
import os
from collections.abc import Iterable
from typing import Any

from cli.api.errors import CliError
from cli.build.named_contexts import parse_named_context
from cli.build.request import BuildSources, parse_secret, stream_build
from cli.build.ssh_agents import SshAgent, parse_ssh_agent
from cli.flags import grammar
from cli.flags.field import field_flag, field_list, field_option, option_group
from cli.flags.grammar import command
from cli.flags.shared import name_argument
from cli.flags.types import BYTES, LABEL, ValueType
from cli.session import Session
from cli.show.build import BuildDisplay, create_build_display
from common.notation.devices import parse_ulimit
from common.notation.networks import parse_host
from common.notation.pairs import collect_labels


def _parse_build_arg(text: str) -> tuple[str, str | None]:
    """Parse NAME[=VALUE]. A bare NAME takes its value from the environment; if it is unset, the Dockerfile's default applies."""
    key, equals, value = text.partition("=")
    if not key:
        raise ValueError(f"invalid build argument {text!r}: write NAME=VALUE, or NAME to take it from the environment")
    return key, value if equals else os.environ.get(key)


def _parse_cache_from(text: str) -> str:
    """Return the image of a --cache-from value, which may use BuildKit's form type=registry,ref=IMAGE."""
    kind, _, rest = text.partition(",")
    if not kind.startswith("type="):
        return text
    if kind != "type=registry" or not rest.startswith("ref="):
        raise ValueError(f"the cache {text!r} is not supported: name an image whose layers may be used")
    return rest.removeprefix("ref=")


def _merge_name_lists(lists: Iterable[str]) -> str:
    """Merge comma-separated lists into one JSON array."""
    return json.dumps([name for text in lists for name in text.split(",") if name])


def _parse_progress(text: str) -> str:
    if text not in ("auto", "plain", "tty", "quiet"):
        raise ValueError(f"invalid progress {text!r}: auto, plain, tty or quiet")
    return text


_options = option_group(
    field_list("extrahosts", "--add-host", type=ValueType("host", parse_host), help="Host name for RUN, NAME:ADDRESS"),
    field_list("buildargs", "--build-arg", type=ValueType("NAME=VALUE", _parse_build_arg), shape=dict, help="Value of an ARG instruction"),
    grammar.option(
        "--build-context", "contexts", multiple=True, type=ValueType("NAME=PLACE", parse_named_context),
        help="Further context for COPY --from=NAME and FROM NAME: a folder, a git repository, docker-image://IMAGE",
    ),
    field_list("cachefrom", "--cache-from", type=ValueType("image", _parse_cache_from), shape=json.dumps,
        help="Image whose layers may be reused"),
    field_option("cgroupparent", "--cgroup-parent", help="Parent cgroup of RUN"),
    grammar.option("--compress", is_flag=True, help="Send the context compressed"),
    field_option("cpuperiod", "--cpu-period", type=int, help="Period of RUN's CPU quota, in microseconds"),
    field_option("cpuquota", "--cpu-quota", type=int, help="CPU time of RUN within a period, in microseconds"),
    field_option("cpushares", "-c", "--cpu-shares", type=int, help="CPU weight of RUN relative to others"),
    field_option("cpusetcpus", "--cpuset-cpus", help="CPUs that RUN may use, as 0-3 or 0,1"),
    field_option("cpusetmems", "--cpuset-mems", help="Memory nodes that RUN may use, as 0-3 or 0,1"),
    grammar.option("-f", "--file", "dockerfile", default="", metavar="FILE", help="The Dockerfile; - is standard input"),
    grammar.option("--iidfile", default="", metavar="FILE", help="Write the image's id to a file"),
    grammar.option("--label", "label", multiple=True, type=LABEL, help="Label of the image"),
    field_option("memory", "-m", "--memory", type=BYTES, help="Limit of RUN's memory, as 512m"),
    field_option("memswap", "--memory-swap", type=BYTES, help="Limit of RUN's memory and swap; -1 without limit"),
    field_option("networkmode", "--network", help="Network of RUN: default, none, host or a network's name"),
    field_flag("nocache", "--no-cache", help="Do not use the cache"),
    field_list("nocachefilter", "--no-cache-filter", shape=_merge_name_lists,
        help="Stages to build without the cache, separated by commas"),
    field_option("platform", "--platform", help="Platform of the image, as linux/arm64"),
    grammar.option(
        "--progress", default="auto", type=ValueType("mode", _parse_progress), help="auto, plain, tty or quiet (default auto)"
    ),
    field_flag("pull", "--pull", help="Ask the registries for newer base images"),
    grammar.option("-q", "--quiet", is_flag=True, help="Print the image's id only"),
    grammar.option(
        "--secret", "secrets", multiple=True, type=ValueType("secret", parse_secret),
        help="Secret for RUN --mount=type=secret: id=NAME,src=FILE or id=NAME,env=VARIABLE",
    ),
    field_option("shmsize", "--shm-size", type=BYTES, help="Size of RUN's /dev/shm"),
    field_flag("squash", "--squash", help="Put all that the build adds to its base image into one layer"),
    grammar.option(
        "--ssh", "agents", multiple=True, type=ValueType("agent", parse_ssh_agent),
        help="SSH agent for RUN --mount=type=ssh: default, or ID=PATH with the path of a socket or a key",
    ),
    field_list("t", "-t", "--tag", help="Name of the image, NAME[:TAG]"),
    field_option("target", "--target", help="Stage to build"),
    field_list("ulimits", "--ulimit", type=ValueType("name=soft:hard", parse_ulimit), shape=json.dumps, help="Limit of RUN's processes"),
)  # fmt: skip


@command(
    usage="PATH|URL|-",
    examples=[
        "shoal build -t web:1.2 .",
        "shoal build -f docker/Dockerfile.prod --target web --build-arg VERSION=1.2 .",
        "shoal build --secret id=token,env=TOKEN -t web .",
        "shoal build -t web https://github.com/example/web.git#v1.2:docker",
        "shoal build -t tiny - < Dockerfile",
        "tar cz . | shoal build -t web -",
    ],
)
@_options
@name_argument("PATH|URL|-", "place")
@grammar.pass_context
def build(
    ctx: grammar.Context,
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
    place: str,
    **_: Any,
) -> None:
    """The context is a folder, a tar archive, standard input (-), a git repository (URL#REFERENCE:FOLDER) or an archive's address."""
    sources = BuildSources(place, dockerfile, None, secrets, dict(contexts), agents)
    image = _run_build(
        ctx.session, _build_query(ctx, label), sources, create_build_display(progress, quiet=quiet), compress=compress
    )
    _report_image_id(image, iidfile, quiet=quiet)


def _build_query(ctx: grammar.Context, label: Iterable[tuple[str, str]]) -> dict[str, Any]:
    """Build the POST /build query from the given options and labels."""
    query: dict[str, Any] = {"version": "1", "rm": True, "forcerm": True}
    for parameter in ctx.command.parameters:
        value = ctx.params.get(parameter.name) if parameter.to else None
        if value not in (None, ()):
            query[parameter.to] = parameter.shape(value) if parameter.shape else value
    if labels := collect_labels((), label):
        query["labels"] = labels
    return query


def _run_build(
    session: Session, query: dict[str, Any], sources: BuildSources, display: BuildDisplay, *, compress: bool
) -> str:
    """Run the build and return the image ID. Raises CliError with the exit code of a failed step."""
    image = ""
    with stream_build(session.client, query, sources, compress=compress) as events, display.activate():
        for event in events:
            if event.get("error"):
                detail = event.get("errorDetail") or {}
                raise CliError(str(event["error"]), int(detail.get("code") or 1))
            image = (event.get("aux") or {}).get("ID") or image
            display.handle_event(event)
    if not image:
        raise CliError("the build ended without an image")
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
