"""Defines the requests with which a manager has its local daemon poll a Git repository, and build and deploy its latest commit."""

from __future__ import annotations

import msgspec

from common.auth.caller import Caller
from common.model import GitOpsSource
from common.model.base import Spec
from common.model.stack import RevisionSource

REPOSITORY_PATH = "/shoal/v1/repository"
REPOSITORY_DEPLOY_PATH = "/shoal/v1/repository/deploy"  # also on the managers' port, for the leader

CHANGED_HOST_KEY_ADVICE = "if this is expected, run `shoal stack sync --accept-host-key`"


class PollRepositoryRequest(Spec, frozen=True, kw_only=True):
    """Requests the latest commit. `key` is the repository's token or SSH key, and `known_hosts` holds its SSH host keys.

    `login` is the user name that the URL had. It is the user of the `key`, or a token itself.
    """

    stack: str
    follow: GitOpsSource
    key: bytes = b""
    login: str = ""
    known_hosts: str = msgspec.field(name="Hosts", default="")


class PollRepositoryResponse(Spec, frozen=True, kw_only=True):
    commit: str
    known_hosts: str = msgspec.field(name="Hosts", default="")


class RebuildRequest(Spec, frozen=True, kw_only=True):
    """Names the compose key and the deployed `digest` of a service, and the `commit` to build it from, or "" for the latest one."""

    service: str
    digest: str
    commit: str = ""


class DeployCommitRequest(Spec, frozen=True, kw_only=True):
    """Requests one attempt of a build, with the permissions of `caller`. `credentials` is an X-Registry-Config header.

    With `finds_name`, the daemon only reports the name of the project, or its compose files if `finds_files` is set too.
    `finds_variables` adds the variables to the files. Both are then read as if `compose_files` were the stored COMPOSE_FILE.
    With `verifies_builds`, even unchanged images are built, to prove that `caller` is allowed to.
    With `rebuild`, it only builds that service on its current base images, and reports the `digest`.
    """

    repository: PollRepositoryRequest
    attempt: str
    caller: Caller
    credentials: str = ""
    finds_name: bool = False
    finds_files: bool = False
    finds_variables: bool = False
    compose_files: str = ""
    confirmed_commit: str = ""  # see StackBuild
    verifies_builds: bool = False
    rebuild: RebuildRequest | None = None


class ProjectVariable(Spec, frozen=True, kw_only=True):
    """Describes a variable that a project uses. `source` is "cluster" or ".env" if it has a value there."""

    name: str
    required: bool = False
    default: str = ""
    source: str = ""


class ExampleVariable(Spec, frozen=True, kw_only=True):
    """Holds a line of a file such as .env.example."""

    file: str
    name: str
    value: str = ""


class FoundDockerfile(Spec, frozen=True, kw_only=True):
    directory: str  # relative to the repository's root
    port: int = 0


class BuildEvent(Spec, frozen=True, kw_only=True):
    """Holds one line of the response to a DeployCommitRequest, with one of its fields. Only the store records a success."""

    source: RevisionSource | None = None
    author: str = ""  # of the commit in `source`
    log: str = ""
    builds_images: bool = False
    digest: str = ""  # the result of a rebuild
    keeps_checkout: bool = False  # for the daemon
    project_name: str = ""
    files: list[str] = []
    new_override_file: str = ""  # one of `files`
    variable: ProjectVariable | None = None
    missing_env_file: str = ""
    raw_env_file: str = ""
    example: ExampleVariable | None = None
    found_compose_file: str = ""  # this and `dockerfile` accompany the `error` that the settings select no compose file
    dockerfile: FoundDockerfile | None = None
    error: str = ""
    error_field: str = ""  # the setting that caused `error`
    error_code: str = ""  # of the daemon's response that caused `error`
    needed_platform: str = ""  # `error` is that this manager cannot run a step for that platform
    is_blocked: bool = False  # `error` is that of a check which `stack sync --yes` overrides
    blocking_warnings: str = ""  # that `error` without its remedies
