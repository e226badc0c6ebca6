"""Defines the job of the child process that deploys a followed repository's checkout (shoal/checkout_deploy.py).

The child reads the job from stdin, because it contains credentials, and writes `BuildEvent` lines (gitops_api.py) to stdout.
"""

from __future__ import annotations

from typing import Any, NotRequired, TypedDict

SANDBOX_USER_ID = 65534


class CheckoutJob(TypedDict):
    checkout: str
    sandbox: str  # the directory to create for its root
    cache: str  # a directory that lasts as long as the checkout
    socket: str
    stack: str
    path: str
    explicit_path: bool
    attempt: str
    source: dict[str, Any]  # the JSON form of a RevisionSource
    credentials: dict[str, dict[str, str]]  # by registry
    finds_name: NotRequired[bool]  # only report the project's name
    finds_files: NotRequired[bool]  # report its compose files instead
    finds_variables: NotRequired[bool]  # and its variables
    compose_files: NotRequired[str]  # replaces the stored COMPOSE_FILE in that report
    confirmed_commit: NotRequired[str]  # no check stops this commit
    verifies_builds: NotRequired[bool]  # see DeployCommitRequest
    rebuild: NotRequired[dict[str, str] | None]  # the JSON form of a RebuildRequest
