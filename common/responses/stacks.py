"""Declares the responses about stacks and their history."""

from typing import Any, NotRequired, TypedDict

from common.responses import Timestamp


class SourceJson(TypedDict):
    Commit: str
    Subject: str
    Uncommitted: bool


class OriginJson(TypedDict, total=False):
    Directory: str
    Files: list[str]
    Named: bool
    EnvFiles: dict[str, str] | None
    Checkout: str


class PinnedImageJson(TypedDict, total=False):
    Digest: str
    Platforms: list[dict[str, str]]


class ServiceProgressJson(TypedDict):
    ServiceID: str
    State: NotRequired[str]
    Error: NotRequired[str]


class RevisionJson(TypedDict):
    """`Project` is a compose project. `Changes` is None if the preceding revision is no longer retained."""

    Number: int
    Project: NotRequired[dict[str, Any]]  # omitted with projects=0
    Images: NotRequired[dict[str, PinnedImageJson]]
    BuildInputs: NotRequired[dict[str, str]]
    Contents: NotRequired[dict[str, str]]
    ServiceContents: NotRequired[dict[str, dict[str, str]]]  # by service, if it has another version; "" if external
    By: NotRequired[str]
    At: Timestamp
    Note: NotRequired[str]
    Source: NotRequired[SourceJson | None]
    Status: NotRequired[str]
    Message: NotRequired[str]
    Changes: NotRequired[list[str] | None]
    Files: NotRequired[dict[str, str]]
    Progress: NotRequired[dict[str, ServiceProgressJson]]
    Hostnames: NotRequired[list[str]]
    Variables: NotRequired[list[str]]
    Origin: NotRequired[OriginJson | None]
    ServiceSources: NotRequired[dict[str, SourceJson | None]]


class HistoryEntryJson(TypedDict):
    """Describes a revision, a build or both. `Number` or `Build` is 0 if the entry has only the other."""

    Number: int
    Build: int
    At: Timestamp
    Source: SourceJson | None
    Status: str
    By: NotRequired[str]
    Note: NotRequired[str]
    Message: NotRequired[str]
    Changes: NotRequired[list[str] | None]
    RetryAt: NotRequired[Timestamp]  # only if another attempt of the build is pending


class ServingJson(TypedDict):
    Revision: int
    Source: SourceJson | None
    Services: list[str]


class GitOpsSourceJson(TypedDict, total=False):
    URL: str
    Branch: str
    Path: str
    Every: int
    Secret: str
    User: str
    Timeout: int
    ExplicitPath: bool
    Role: str


class StackJson(TypedDict):
    """Describes an item of GET /cluster/stacks."""

    Name: str
    Services: int
    Revision: int
    By: str
    At: Timestamp
    Source: SourceJson | None


class StackOriginsJson(TypedDict, total=False):
    Directories: dict[str, str]
    ProjectIDs: dict[str, str]
    Origin: OriginJson | None


class StackSummaryJson(StackOriginsJson, total=False):
    """Describes the response of GET /cluster/stacks/{name}?summary=1. Clients represent a stack that is not deployed as {}."""

    Name: str
    Services: int
    Revision: int
    RevisionID: str
    EnabledServices: list[str] | None
    ExitedServices: list[str] | None  # None without exited=1
    By: str
    At: Timestamp
    Source: SourceJson | None


class CommitHistoryJson(TypedDict):
    CommittedAt: int
    Branches: list[str]
    Ancestors: list[str]


class OwnDeployJson(TypedDict):
    """Describes a deploy of the command's project. `Commit` is "" if it had none."""

    Services: list[str]
    Commit: str
    Subject: str
    History: CommitHistoryJson
    Checkout: str
    At: Timestamp
    Files: list[str]
    SkipsBuilds: bool


class ForeignDeployJson(TypedDict):
    """Describes a deploy from another repository, or from another directory of the command's."""

    Services: list[str]
    Repository: str
    IsSameRepository: bool
    Path: str
    Files: list[str]


class SelectionJson(TypedDict):
    """Describes the response of POST /cluster/stacks/{name}/selection: see manager/stacks/selection/coverage.py."""

    Orphans: list[str]
    Others: list[str]
    Needed: list[str]
    OwnDeploys: NotRequired[list[OwnDeployJson]]  # newest first
    ForeignDeploys: NotRequired[list[ForeignDeployJson]]
    DeployedFromGit: NotRequired[list[str]]  # the services with a recorded repository or commit
    UnfetchedFiles: NotRequired[dict[str, list[str]]]


class CommitRoleJson(TypedDict):
    Role: str
    Description: str
    RestrictingUser: NotRequired[str]  # only if the changes of this deploy user await approval


class GitOpsStateJson(TypedDict, total=False):
    """Only a stack that follows a repository has these keys."""

    Follow: GitOpsSourceJson
    Commit: str
    CommitRole: CommitRoleJson
    IsNewFollow: bool
    Trouble: str


class StackDetailJson(StackJson, StackOriginsJson, GitOpsStateJson):
    """Describes the response of GET /cluster/stacks/{name}."""

    Revisions: list[RevisionJson]
    History: list[HistoryEntryJson]
    Serving: list[ServingJson]
    Strict: bool


class FollowedNameJson(TypedDict):
    """Describes the response of POST /cluster/stacks/{name}/follow/name."""

    Name: str


class FollowedFilesJson(TypedDict, total=False):
    """Describes the response of the same request with files=1. Clients represent unknown files as {}."""

    Files: list[str]
    NewOverrideFile: str


class ProjectVariableJson(TypedDict):
    Name: str
    Required: NotRequired[bool]
    Default: NotRequired[str]
    Source: NotRequired[str]


class ExampleVariableJson(TypedDict):
    File: str
    Name: str
    Value: NotRequired[str]


class FoundDockerfileJson(TypedDict):
    Directory: str
    Port: NotRequired[int]


class FollowedProjectJson(FollowedNameJson, FollowedFilesJson):
    """Describes the response of the same request with variables=1."""

    Exists: bool
    Current: GitOpsSourceJson | None
    Settings: GitOpsSourceJson
    CommitRole: CommitRoleJson
    LastBuild: int
    Variables: list[ProjectVariableJson]
    MissingEnvFiles: list[str]
    ProjectError: str  # the repository was fetched, but its project cannot be read
    ProjectErrorField: str
    RawEnvFiles: list[str]
    Examples: list[ExampleVariableJson]
    FoundComposeFiles: list[str]  # empty if the settings select any
    Dockerfile: FoundDockerfileJson | None  # None if the repository has a compose file


class EnvFilesJson(TypedDict):
    """Describes the response of POST /cluster/stacks/{name}/follow/connect?dry-run=1."""

    Values: dict[str, dict[str, str]]  # by file and name


class WebhookJson(TypedDict):
    """Describes the response of GET /cluster/stacks/{name}/follow/webhook. `URL` is "" while the dashboard has no domain."""

    Exists: bool
    URL: str
    CalledAt: Timestamp | None


class WebhookSecretJson(TypedDict):
    """Describes the response that creates a webhook, or replaces its secret."""

    URL: str
    Secret: str


class StrictJson(TypedDict):
    """Describes the response of GET /cluster/stacks/{name}/strict."""

    Strict: bool
