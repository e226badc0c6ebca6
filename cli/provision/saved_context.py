"""Keeps the addresses in the user's context in step with the cluster's managers."""

from __future__ import annotations

import os
from collections.abc import Collection, Sequence

from cli import contexts
from cli.api.errors import CliError
from cli.endpoint import ConnectionOptions, context_name
from cli.flags import grammar


def check_context_is_free(name: str, urls: Collection[str]) -> None:
    """Raise CliError if the context exists for other hosts than `urls`."""
    contexts.check_context_name(name)
    exists = name in contexts.list_contexts() or name in contexts.load_docker_contexts()
    if exists and not set(contexts.context_addresses(contexts.load_context(name))) & set(urls):
        raise CliError(f'context "{name}" already exists for other hosts: choose another name with --name')


def save_and_use_context(name: str, urls: Sequence[str]) -> None:
    contexts.save_context(contexts.new_context(name, [*urls], "Created by shoal cluster create"))
    contexts.set_current_context(name)
    for variable in ("SHOAL_HOST", "DOCKER_HOST", "SHOAL_CONTEXT", "DOCKER_CONTEXT"):
        if os.environ.get(variable, name) not in ("", name):
            grammar.echo(f'WARNING: {variable} is set and overrides context "{name}": unset it', err=True)


def update_active_context(
    options: ConnectionOptions, *, add: Sequence[str] = (), remove: Collection[str] = (), fallback: str = ""
) -> None:
    """Change the addresses of the context in use, if it is one of Shoal's own and uses SSH. `fallback` keeps it from becoming empty."""
    host = options.host or os.environ.get("SHOAL_HOST") or os.environ.get("DOCKER_HOST") or ""
    name = context_name(options.context, host)
    if name not in contexts.list_contexts():
        return
    context = contexts.load_context(name)
    urls = contexts.context_addresses(context)
    if all(url.startswith("ssh://") for url in urls):
        updated = [url for url in dict.fromkeys([*urls, *add]) if url not in remove]
        contexts.save_context(contexts.with_addresses(context, updated or [fallback]))
