"""Turns the options of `run` and `create` into a POST /containers/create request."""

from __future__ import annotations

import os
import sys
from contextlib import redirect_stdout
from typing import Any

import click

from cli.api.client import DaemonClient
from cli.api.errors import EXIT_DAEMON, ApiError, CliError
from cli.escape import echo
from cli.flags.field import Decorator, build_request_body, option_group, set_dotted_path
from cli.flags.usage import as_usage_error
from cli.pull import pull_image
from cli.run import health, isolation, network, process, resources, storage
from common.notation.references import split_image_reference

_FLAG_APPLIERS = (
    process.apply_process_flags,
    network.apply_network_flags,
    storage.apply_storage_flags,
    isolation.apply_isolation_flags,
    health.apply_healthcheck_flags,
)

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


def container_create_body(ctx: click.Context) -> dict[str, Any]:
    """Build the request body. Raises UsageError if options conflict."""
    params = ctx.params
    result = build_request_body(ctx)
    result["Image"] = params["image"]
    with as_usage_error():
        for apply_flags in _FLAG_APPLIERS:
            apply_flags(params, result)
        if params["remove"]:
            set_dotted_path(result, "HostConfig.AutoRemove", True)
            _check_no_restart_policy(result)
    return result


def _check_no_restart_policy(result: dict[str, Any]) -> None:
    if result["HostConfig"].get("RestartPolicy", {}).get("Name", "no") != "no":
        raise ValueError("conflicting options: --rm and --restart")


def create_container(client: DaemonClient, ctx: click.Context, request: dict[str, Any]) -> str:
    """Create the container and return its ID. Print warnings to stderr and write the ID to --cidfile."""
    params = ctx.params
    cidfile = params["cidfile"]
    if cidfile and os.path.exists(cidfile):
        raise CliError(
            f"container ID file found, make sure the other container isn't running or delete {cidfile}", EXIT_DAEMON
        )
    try:
        created = _create_with_pull(client, params, request)
    except ApiError as error:
        raise ApiError(error.status, error.reason, EXIT_DAEMON) from None
    for warning in created.get("Warnings") or []:
        echo(f"WARNING: {warning}", err=True)
    if cidfile:
        _write_cidfile(cidfile, created["Id"])
    return str(created["Id"])


def _create_with_pull(client: DaemonClient, params: dict[str, Any], request: dict[str, Any]) -> Any:

    def create() -> Any:
        return client.post("/containers/create", request, name=params["name"], platform=params["platform"])

    if params["pull"] == "always":
        _pull_to_stderr(client, params)
    try:
        return create()
    except ApiError as error:
        if params["pull"] != "missing" or error.status != 404 or "No such image" not in error.reason:
            raise
    echo(f"Unable to find image '{params['image']}' locally", err=True)
    _pull_to_stderr(client, params)
    return create()


def _pull_to_stderr(client: DaemonClient, params: dict[str, Any]) -> None:
    """Pull the image, printing progress to stderr because stdout belongs to the container."""
    repository, tag = split_image_reference(params["image"])
    with redirect_stdout(sys.stderr):
        pull_image(client, repository, tag or "latest", platform=params["platform"])


def _write_cidfile(path: str, container_id: str) -> None:
    try:
        with open(path, "x", encoding="ascii") as file:
            file.write(container_id)
    except OSError as error:
        raise CliError(f"cannot write {path}: {error.strerror or error}", EXIT_DAEMON) from None
