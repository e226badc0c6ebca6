"""Implements `shoal context`, which manages named daemon endpoints."""

from __future__ import annotations

import os
from typing import Any

import click

from cli import contexts
from cli.api.errors import CliError
from cli.endpoint import DEFAULT_HOST, connection_variables, parse_daemon_address
from cli.escape import echo
from cli.flags.command import ShoalCommand
from cli.flags.shared import format_option, list_format_option
from cli.flags.types import OptionValueType
from cli.flags.usage import as_usage_error
from cli.names.arguments import name_argument, names_argument
from cli.session import CliSession
from cli.show.files import open_input
from cli.show.listing import Columns, print_list
from cli.show.objects import print_objects
from common.notation.fields import parse_bool_field, parse_csv_options

_MAX_IMPORT_SIZE = 4 << 20  # bytes
_ENDPOINT_FIELDS = ("from", "host", "ca", "cert", "key", "skip-tls-verify", "pin")


EndpointFields = list[tuple[str, str]]


def parse_context_endpoint(text: str) -> EndpointFields:
    """Parse "host=tcp://h:2376,ca=…,cert=…,key=…" into pairs. `host` can be repeated."""
    return [(key, value or "") for key, value in parse_csv_options(text, _ENDPOINT_FIELDS)]


_ENDPOINT_OPTION = click.option(
    "--docker",
    "endpoint",
    type=OptionValueType("host=…", parse_context_endpoint),
    help="host=ADDRESS[,host=ADDRESS...,ca=FILE,cert=FILE,key=FILE,skip-tls-verify=true,pin=false]",
)
_DESCRIPTION_OPTION = click.option("--description", help="Description")


@click.command(
    cls=ShoalCommand,
    usage="CONTEXT",
    examples=[
        "shoal context create prod --docker host=ssh://root@node1,host=ssh://root@node2",
        'shoal context create lab --docker "host=tcp://10.0.0.5:2376,ca=ca.pem,cert=cert.pem,key=key.pem"',
    ],
)
@_DESCRIPTION_OPTION
@_ENDPOINT_OPTION
@click.option("--from", "source", help="Copy the settings of another context")
@name_argument("CONTEXT")
@click.pass_obj
def create(
    session: CliSession, description: str | None, endpoint: EndpointFields | None, source: str | None, name: str
) -> None:
    contexts.check_context_name(name)
    if name in contexts.list_contexts():
        raise CliError(f'context "{name}" already exists: use `shoal context update` to change it')
    base = source or dict(endpoint or ()).get("from") or ""
    context = (
        contexts.load_context(base)
        if base
        else contexts.new_context(name, _addresses(endpoint) or [session.endpoint.url])
    )
    contexts.save_context(_updated_context(context, name, description, endpoint))
    print(f'{name}\nSuccessfully created context "{name}"')


@click.command(cls=ShoalCommand, usage="CONTEXT")
@_DESCRIPTION_OPTION
@_ENDPOINT_OPTION
@name_argument("CONTEXT")
def update(description: str | None, endpoint: EndpointFields | None, name: str) -> None:
    contexts.save_context(_updated_context(contexts.load_own_context(name), name, description, endpoint))
    print(f'{name}\nSuccessfully updated context "{name}"')


@click.command(
    cls=ShoalCommand,
    usage="CONTEXT FILE|-",
    examples=["shoal context import alice alice.dockercontext && shoal --context alice service ls"],
)
@name_argument("CONTEXT")
@click.argument("source", metavar="FILE|-")
def import_(name: str, source: str) -> None:
    """Accepts files written by `shoal user create` and `docker context export`.

    A file from `shoal user renew` replaces that user's existing context.
    """
    from cli.context_archive import unpack_cli_context  # the other commands start faster

    contexts.check_context_name(name)
    with open_input(source, "a context") as file:
        docker, files = unpack_cli_context(file.read(_MAX_IMPORT_SIZE))
    if name in contexts.list_contexts() and not _renews_context(contexts.load_context(name), files):
        raise CliError(f'context "{name}" already exists: remove it first, or choose another name')
    parse_daemon_address(docker["Host"])
    endpoint = {"Host": docker["Host"], "SkipTLSVerify": bool(docker.get("SkipTLSVerify"))}
    if files:
        endpoint["TLS"] = contexts.save_tls_files(name, files)
    contexts.save_context(
        {"Name": name, "Metadata": {"Description": docker["Description"]}, "Endpoints": {"docker": endpoint}}
    )
    print(f'{name}\nSuccessfully imported context "{name}"')


def _renews_context(context: dict[str, Any], files: dict[str, bytes]) -> bool:
    """Return whether `files` has a later certificate of the context's cluster user. A subject has the IDs of user and cluster."""
    from common.errors import InvalidArgument
    from common.identity.certificate import Certificate

    try:
        with open(context["Endpoints"]["docker"]["TLS"]["cert"]) as file:
            old = Certificate.from_pem(file.read())
        new = Certificate.from_pem(files["cert"].decode())
    except (KeyError, OSError, ValueError, InvalidArgument):
        return False
    is_same_user = b"shoal-user" in old.subject and new.subject == old.subject
    return is_same_user and new != old and new.not_before >= old.not_before


def _addresses(endpoint: EndpointFields | None) -> list[str]:
    """Return the values of the `host` fields. Raises CliError for an invalid address."""
    addresses = [value for key, value in endpoint or () if key == "host" and value]
    for address in addresses:
        parse_daemon_address(address)
    return addresses


def _updated_context(
    context: dict[str, Any], name: str, description: str | None, endpoint: EndpointFields | None
) -> dict[str, Any]:
    if addresses := _addresses(endpoint):
        context = contexts.with_addresses(context, addresses)
    docker = dict(context["Endpoints"]["docker"])
    fields = dict(endpoint or ())
    if addresses or "pin" in fields:
        docker.pop("Cluster", None)  # the next command pins the context again
    with as_usage_error():
        for field, key in (("skip-tls-verify", "SkipTLSVerify"), ("pin", "Pin")):
            if field in fields:
                docker[key] = parse_bool_field(field, fields[field] or None)
    if not docker.get("Pin", True) and "Hosts" in docker:
        raise CliError("pin=false requires a single address: pass one with host=ADDRESS")
    files = {key: _resolve_existing_file(fields[key]) for key in ("ca", "cert", "key") if fields.get(key)}
    if files:
        docker["TLS"] = {**docker.get("TLS", {}), **files}
    text = context["Metadata"]["Description"] if description is None else description
    return {"Name": name, "Metadata": {"Description": text}, "Endpoints": {"docker": docker}}


def _resolve_existing_file(path: str) -> str:
    resolved = os.path.abspath(os.path.expanduser(path))
    if not os.path.isfile(resolved):
        raise CliError(f"no such file: {resolved}")
    return resolved


@click.command(cls=ShoalCommand)
@list_format_option
@click.option("-q", "--quiet", is_flag=True, help="Only show context names")
@click.pass_obj
def ls(session: CliSession, form: str, quiet: bool) -> None:
    current = session.context_name
    by_name = contexts.load_docker_contexts() | {name: contexts.load_context(name) for name in contexts.list_contexts()}
    rows = [
        _context_row(context, current)
        for context in (_default_context(session), *map(by_name.__getitem__, sorted(by_name)))
    ]
    print_list(
        rows,
        COLUMNS,
        ["Marked", "Description", "Endpoint"],
        form=form,
        quiet="Name" if quiet else "",
        minor=("Description",),
    )


COLUMNS: Columns = {
    "Marked": ("NAME", lambda r: r["Name"] + (" *" if r["Current"] else "")),
    "Name": ("NAME", lambda r: r["Name"]),
    "Current": ("CURRENT", lambda r: str(r["Current"]).lower()),
    "Description": ("DESCRIPTION", lambda r: r["Description"]),
    "Endpoint": ("DOCKER ENDPOINT", lambda r: r["Endpoint"]),
}


def _context_row(context: dict[str, Any], current: str) -> dict[str, Any]:
    return {
        "Name": context["Name"],
        "Current": context["Name"] == current,
        "Description": context["Metadata"]["Description"],
        "Endpoint": ",".join(contexts.context_addresses(context)),
    }


def _default_context(session: CliSession) -> dict[str, Any]:
    env = connection_variables(session.connection_options)
    host = env.get("SHOAL_HOST") or env.get("DOCKER_HOST") or DEFAULT_HOST
    return contexts.new_context(contexts.DEFAULT_CONTEXT, [host], "SHOAL_HOST, DOCKER_HOST or the local daemon")


@click.command(cls=ShoalCommand)
@click.pass_obj
def show(session: CliSession) -> None:
    print(session.context_name)


@click.command(cls=ShoalCommand, usage="CONTEXT")
@name_argument("CONTEXT")
@click.pass_obj
def use(session: CliSession, name: str) -> None:
    is_docker_command = session.connection_options.is_docker_command
    if not is_docker_command:
        contexts.set_current_context(name)
    elif name != contexts.DEFAULT_CONTEXT:
        raise CliError(f"Shoal's `docker` has no current context: set DOCKER_CONTEXT={name}, or pass --context {name}")

    print(f'{name}\nCurrent context is now "{name}"')
    if session.context_name == name:
        return
    if is_docker_command:
        warning = "DOCKER_CONTEXT or --context overrides the context."
    else:
        warning = "SHOAL_HOST or DOCKER_HOST is set and overrides the context. Unset it to use the context."
    echo(f"Warning: {warning}", err=True)


@click.command(cls=ShoalCommand, usage="[CONTEXT...]")
@format_option
@names_argument("CONTEXT", required=False)
@click.pass_obj
def inspect(session: CliSession, form: str, names: tuple[str, ...]) -> None:
    def fetch(name: str) -> dict[str, Any]:
        return _default_context(session) if name == contexts.DEFAULT_CONTEXT else contexts.load_context(name)

    print_objects(names or (session.context_name,), fetch, form)


@click.command(cls=ShoalCommand, usage="CONTEXT [CONTEXT...]")
@click.option("-f", "--force", is_flag=True, help="Force the removal of a context in use")
@names_argument("CONTEXT")
def rm(force: bool, names: tuple[str, ...]) -> None:
    for context in names:
        if context == contexts.DEFAULT_CONTEXT:
            raise CliError('context "default" cannot be removed')
        if context == contexts.current_context():
            if not force:
                raise CliError(f'context "{context}" is in use, set -f flag to force remove')
            contexts.set_current_context(contexts.DEFAULT_CONTEXT)
        contexts.remove_context(context)
        print(context)
