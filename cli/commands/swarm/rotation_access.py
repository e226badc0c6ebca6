"""Handles what a rotation of the root CA does to remote clients, including the one that starts it."""

from __future__ import annotations

import os
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from copy import copy
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING

from cli.api.errors import ApiError, CliError, ConnectError
from cli.escape import echo
from cli.session import CliSession
from cli.show.prompt import confirm, is_interactive

if TYPE_CHECKING:
    from common.responses.users import UserJson

_CONTEXT_STEP = "a new context, which `shoal user renew USER` writes"
_TOKEN_STEP = "the new root certificate for the token, which `shoal swarm ca` prints"
_LOGIN_STEP = "the new root certificate, and a new `shoal login`"


def confirm_cut_off(session: CliSession) -> str:
    """Name the users that a rotation cuts off, and ask on a terminal. Raises SilentExit if the answer is no.

    Return the caller's name if the caller's own certificate is among them, or else "".
    """
    users = _list_users(session)
    caller = _find_caller(session, users)
    lines = _describe_needs(users, caller)
    if not lines:
        return ""

    tls = session.endpoint.tls
    cut_off_caller = caller if tls and tls.cert else ""
    if cut_off_caller:
        lines.append(
            f"This context stops working too. You then need SSH access to a manager to run `shoal user renew {caller}`. "
            "To keep your access instead, rotate with a token in SHOAL_TOKEN."
        )

    warning = "\n".join(["Rotating the root CA cuts off these users:", *lines])
    if is_interactive():
        confirm(False, warning, "Nothing was changed.")
    else:
        echo(f"WARNING: {warning}", err=True)
    return cut_off_caller


def _list_users(session: CliSession) -> list[UserJson]:
    try:
        users: list[UserJson] = session.client.get("/shoal/v1/cluster/users")
    except ApiError as error:
        if error.status != 404:
            raise
        return []  # Docker Engine has no users
    return users


def _find_caller(session: CliSession, users: Sequence[UserJson]) -> str:
    if not users or session.endpoint.tls is None:
        return ""
    name: str = session.client.get("/dashboard/session")["user"]["name"]
    return name if any(user["Spec"]["Name"] == name for user in users) else ""


def _describe_needs(users: Sequence[UserJson], caller: str) -> list[str]:
    lines = []
    for user in users:
        name = user["Spec"]["Name"]
        label = f"{name} (you)" if name == caller else name
        lines += [f"  {label} needs {step}" for step in _list_steps(user)]
    return lines


def _list_steps(user: UserJson) -> Iterator[str]:
    if "CertificateUntil" in user and user.get("CertificateState") != "invalid":
        yield _CONTEXT_STEP
    if "TokenUntil" in user or user.get("NamedTokens"):
        yield _TOKEN_STEP
    if user.get("Issuer"):
        yield _LOGIN_STEP


@contextmanager
def trusting_roots(session: CliSession, roots: str) -> Iterator[None]:
    """Let the session also verify the manager with `roots`, which must come from that manager's own response."""
    original = session.endpoint
    if not (roots and original.tls and original.tls.ca):
        yield
        return

    with TemporaryDirectory() as directory:
        tls = copy(original.tls)
        tls.ca = os.path.join(directory, "ca.pem")
        Path(tls.ca).write_bytes(roots.encode() + Path(original.tls.ca).read_bytes())
        endpoint = copy(original)
        endpoint.tls = tls
        session.use_endpoint(endpoint)
        try:
            yield
        except ConnectError as error:
            raise ConnectError(error.message.replace(tls.ca, original.tls.ca)) from None
        finally:
            session.use_endpoint(original)


@contextmanager
def explaining_cut_off(caller: str) -> Iterator[None]:
    """Turn the expected loss of access into a CliError with the next step. `caller` is the result of `confirm_cut_off`."""
    try:
        yield
    except (ApiError, ConnectError) as error:
        is_rejection = isinstance(error, ConnectError) or error.status == 401
        if not (caller and is_rejection):
            raise
        raise CliError(
            f"The root CA rotation has cut off this context, and finishes without it. On a manager or over SSH, run "
            f"`shoal user renew {caller}`, and import the new context here."
        ) from None
