"""Turns the options of `run` and `create` into a POST /containers/create request."""

from __future__ import annotations

import os
import sys
from collections.abc import Sequence
from contextlib import redirect_stdout
from typing import Any, NamedTuple

import click

from cli.api.client import DaemonClient
from cli.api.errors import EXIT_DAEMON, ApiError, CliError
from cli.api.urls import with_query
from cli.escape import echo
from cli.flags.field import Decorator, build_request_body, option_group, set_dotted_path
from cli.flags.typed import read_options
from cli.flags.usage import as_usage_error
from cli.pull import pull_image
from cli.run import health, isolation, network, process, resources, storage
from common.notation.references import split_image_reference
from common.reasons import ErrorCode

create_options: Decorator = option_group(
    click.option("--cidfile", metavar="FILE", help="Write the container ID to a file, which must not exist"),
    click.option("--name", help="Assign a name to the container"),
    click.option("--platform", help="Platform of the image (e.g. linux/amd64)"),
    click.option(
        "--pull",
        type=click.Choice(["always", "missing", "never"]),
        default="missing",
        help="When to pull the image: always, missing (default) or never",
    ),
    click.option("--rm", "remove", is_flag=True, help="Remove the container and its anonymous volumes when it exits"),
    process.options,
    network.options,
    storage.options,
    resources.options,
    isolation.options,
    health.options,
)


class _CreateFlags(NamedTuple):
    cidfile: str | None
    image: str
    name: str | None
    platform: str | None
    pull: str
    remove: bool
    volume: Sequence[str]


def container_create_body(ctx: click.Context) -> dict[str, Any]:
    """Build the request body. Raises UsageError if options conflict."""
    flags = read_options(_CreateFlags, ctx.params)
    result = build_request_body(ctx)
    result["Image"] = flags.image
    with as_usage_error():
        process.apply_process_flags(read_options(process.ProcessFlags, ctx.params), result)
        network.apply_network_flags(read_options(network.NetworkFlags, ctx.params), result)
        storage.apply_storage_flags(flags.volume, result)
        isolation.apply_isolation_flags(read_options(isolation.IsolationFlags, ctx.params), result)
        health.apply_healthcheck_flags(read_options(health.HealthFlags, ctx.params), result)
        if flags.remove:
            set_dotted_path(result, "HostConfig.AutoRemove", True)
            _check_no_restart_policy(result)
    return result


def _check_no_restart_policy(result: dict[str, Any]) -> None:
    if result["HostConfig"].get("RestartPolicy", {}).get("Name", "no") != "no":
        raise ValueError("conflicting options: --rm and --restart")


def create_container(client: DaemonClient, ctx: click.Context, request: dict[str, Any]) -> str:
    """Create the container and return its ID. Print warnings to stderr and write the ID to --cidfile."""
    flags = read_options(_CreateFlags, ctx.params)
    cidfile = flags.cidfile
    if cidfile and os.path.exists(cidfile):
        raise CliError(
            f"container ID file found, make sure the other container isn't running or delete {cidfile}", EXIT_DAEMON
        )
    try:
        created = _create_with_pull(client, flags, request)
    except ApiError as error:
        raise ApiError(error.status, error.reason, EXIT_DAEMON) from None
    for warning in created.get("Warnings") or []:
        echo(f"WARNING: {warning}", err=True)
    if cidfile:
        _write_cidfile(cidfile, created["Id"])
    return str(created["Id"])


def _create_with_pull(client: DaemonClient, flags: _CreateFlags, request: dict[str, Any]) -> Any:

    def create() -> Any:
        query = {"name": flags.name, "platform": flags.platform}
        return client.post(with_query("/containers/create", query), request)

    if flags.pull == "always":
        _pull_to_stderr(client, flags)
    try:
        return create()
    except ApiError as error:
        if flags.pull != "missing" or error.status != 404 or error.code != ErrorCode.NO_SUCH_IMAGE:
            raise
    echo(f"Unable to find image '{flags.image}' locally", err=True)
    _suggest_compose_run(flags.image)
    _pull_to_stderr(client, flags)
    return create()


def _suggest_compose_run(image: str) -> None:
    from cli.compose.find import is_in_compose_file

    if is_in_compose_file(image):
        echo(f"To run this project's service instead of an image, use `shoal compose run {image}`", err=True)


def _pull_to_stderr(client: DaemonClient, flags: _CreateFlags) -> None:
    """Pull the image, printing progress to stderr because stdout belongs to the container."""
    repository, tag = split_image_reference(flags.image)
    with redirect_stdout(sys.stderr):
        pull_image(client, repository, tag or "latest", platform=flags.platform)


def _write_cidfile(path: str, container_id: str) -> None:
    try:
        with open(path, "x", encoding="ascii") as file:
            file.write(container_id)
    except OSError as error:
        raise CliError(f"cannot write {path}: {error.strerror or error}", EXIT_DAEMON) from None
