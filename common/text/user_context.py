"""Formats the commands that give a user's client a context, as the CLI and the dashboard show them."""

from __future__ import annotations

import shlex


def describe_user_context(user: str) -> str:
    """Return the description by which the client recognizes a context that stands for the whole cluster."""
    return f"User {user} of a Shoal cluster"


def format_connect_commands(user: str, host: str, cluster_id: str, roots: str) -> str:
    """Return POSIX shell commands that create and select a context. `roots` is the cluster's CA, as PEM.

    The client asks for the token, which keeps it out of the shell's history. The commands form one list, so that the prompt
    cannot consume a pasted line.
    """
    is_valid_context_name = len(user) > 1 and user != "default"
    context = shlex.quote(user if is_valid_context_name else f"user-{user}")
    ca_name = f"ca-{cluster_id}.pem"
    endpoint = f"host={host},ca=~/.shoal/{ca_name},token=-"
    description = shlex.quote(describe_user_context(user))
    commands = [
        "mkdir -p ~/.shoal",
        f"echo {shlex.quote(roots.strip())} > ~/.shoal/{shlex.quote(ca_name)}",
        f"shoal context create {context} --description {description} \\\n  --docker {shlex.quote(endpoint)}",
        f"shoal context use {context}",
    ]
    return " &&\n".join(commands)
