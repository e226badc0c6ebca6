"""Defines stacks, which are compose projects stored in the cluster, and the request that deploys one."""

from __future__ import annotations

from datetime import datetime
from typing import Any, Literal

import msgspec
from msgspec.structs import replace

from common.model.base import EPOCH, Object, Spec
from common.model.compose_import import FoundComposeProject
from common.model.shared import Platform
from common.model.web import WebRoute

MAX_REVISIONS = 10  # per stack
MAX_REVISIONS_SIZE = 4 << 20  # total per stack; the current revision may exceed it
# The statuses of a revision. A superseded revision was replaced before it succeeded or failed.
DEPLOYING, SUCCEEDED, FAILED, SUPERSEDED = "deploying", "succeeded", "failed", "superseded"
# The states of a service in a revision are DEPLOYING, FAILED, SUPERSEDED and these (manager/state/stacks/progress.py).
STABLE = "stable"
COMPLETED = "completed"
SKIPPED = "skipped"  # a job whose definition was deployed without running it, such as a migration in a rollback
ROLLED_BACK = "rolled back"
REACHED_STATES = (STABLE, COMPLETED, SKIPPED)
# The statuses of a build are FAILED and these (manager/stacks/gitops/builds.py).
QUEUED, BUILDING, DEPLOYED, CANCELED = "queued", "building", "deployed", "canceled"
Project = dict[str, dict[str, dict[str, Any]]]  # section ("services", "networks", …) → name → normalized definition


class PinnedImage(Spec, frozen=True, kw_only=True):
    """Records what a service's image name resolved to at deploy time.

    `error` is set only in a request, which it causes to be rejected: neither a registry nor a node has an image of the service.
    `is_denied` means that other credentials may resolve it, and `is_forbidden` that only the admin role can use its registry.
    """

    digest: str = ""
    platforms: list[Platform] = []
    error: str = ""
    is_denied: bool = False
    is_forbidden: bool = False


class ProjectOrigin(Spec, frozen=True, kw_only=True):
    """Records the client's project directory, and the compose and env files that it read, relative to that directory.

    `named` means that -f or COMPOSE_FILE chose the compose files. `env_files` has the space-separated names of the variables in each
    env file, including those of services. Version 0.2.0 recorded neither. `checkout` is the ID of a CheckoutIdentity, which versions
    before 0.6.0 did not record.
    """

    directory: str = ""
    files: list[str] = []
    named: bool = False
    env_files: dict[str, str] | None = None
    checkout: str = ""


class ProjectIdentity(Spec, frozen=True, kw_only=True):
    """Identifies a project on every machine (manager/stacks/selection/file_sets.py). Each field is "" if it is unknown.

    - `repository`, `path`: the normalized remote of its Git repository, and its directory in that repository.
    - `directory`, `checkout`: its directory on the client, and the ID of that directory's CheckoutIdentity.
    - `id`: a digest of the repository, the path and the names of the files. Version 0.8.0 knows no other name for a repository.
    """

    repository: str = ""
    path: str = ""
    directory: str = ""
    checkout: str = ""
    id: str = ""


class CommandFiles(Spec, frozen=True, kw_only=True):
    """Describes the compose files of a command. `is_named` means that -f or COMPOSE_FILE chose them.

    `services` lists, by the name of each file, the compose keys that it or its included files declare in any profile.
    """

    project: ProjectIdentity
    is_named: bool = False
    services: dict[str, list[str]] = {}


class RevisionSource(Spec, omit_defaults=False, frozen=True, kw_only=True):
    """Names the Git commit that was deployed. With `uncommitted`, the checkout differed from it."""

    commit: str
    subject: str = ""
    uncommitted: bool = False


class CommitHistory(Spec, omit_defaults=False, frozen=True, kw_only=True):
    """Places a commit in its repository, for clones that lack it (cli/stack/checkout/commit_history.py).

    `committed_at` is a Unix time, or 0 if it is unknown. `ancestors` has the abbreviated hashes of the nearest ones.
    """

    committed_at: int = 0
    branches: list[str] = []
    ancestors: list[str] = []


class ProjectDeploy(Spec, frozen=True, kw_only=True):
    """Records a deploy from a project's compose `files`, with the `services` that no later one has deployed.

    With `skips_builds`, it has not compared the images with the project's code, as with --no-build.
    """

    project: ProjectIdentity
    files: list[str] = []
    services: list[str] = []
    source: RevisionSource | None = None
    history: CommitHistory = CommitHistory()
    at: datetime = EPOCH
    skips_builds: bool = False


class EnvFileTemplate(Spec, frozen=True, kw_only=True):
    """Records what a service got through one `env_file`. `local` is None if no file was read, and `stored` outranks it."""

    name: str
    imported: bool = False
    local: dict[str, str] | None = None
    stored: dict[str, str] = {}


class SourceFile(Spec, frozen=True, kw_only=True):
    """Records what one file supplied to an object. Only clients interpret it: see `Source` in cli/stack/checkout/sources.py."""

    kind: str
    file: str = ""
    digests: dict[str, str] = {}
    edits: dict[str, str] = {}
    checkout: str = ""
    commit: str = ""
    tracked: bool = False
    chosen_by: str = ""


class VariableTemplate(Spec, frozen=True, kw_only=True):
    """Records how one object of a project uses variables, so that other values can be applied without the project's files.

    - `settings`: its keys that refer to variables, before interpolation.
    - `fixed`: the variables that only a client can apply, each with a place that uses it.
    - `values`: what each variable that it uses was at the time, or None if it was unset.
    - `defaults`, `stored`: what .env and the cluster had for them.
    - `files`: a service's env files. `inherited` names the project variables that it keeps in place of a missing one.
    - `env_files`: what 0.3.0 records instead of those two: the files' contents, in which None stands for all project variables.
    - `untracked`: a secret's file is in a Git checkout, but is not part of the code.
    - `sources`: the files that its settings came from. Versions before 0.5.0 recorded none.
    - `author`: see manager/stacks/deploys/template_authors.py. Versions before 0.9.0 do not record it.
    """

    settings: dict[str, Any] = {}
    fixed: dict[str, str] = {}
    values: dict[str, str | None] = {}
    defaults: dict[str, str] = {}
    stored: dict[str, str] = {}
    env_files: list[dict[str, str] | None] = []
    files: list[EnvFileTemplate] = []
    inherited: list[str] | None = None
    untracked: bool = False
    sources: list[SourceFile] = []
    author: str = ""


class Deployment(Spec, frozen=True, kw_only=True):
    """Holds the body of POST /shoal/v1/cluster/stacks/{name}.

    - `images`, `credentials`: pinned images and X-Registry-Auth headers, by service.
    - `image_volumes`: the VOLUME paths of the images that the daemon could inspect, by service.
    - `build_inputs`: a digest of the files and settings in the `build` section, by service. Plans compare it.
    - `contents`: data keyed by secrets.NAME or configs.NAME.
    - `templates`: the uses of variables, keyed by SECTION.NAME, and by PROJECT_TEMPLATE for the rest.
    - `keep_contents`: the keys of the secrets and configs that keep their data from the current revision.
    - `author`: the deploying USER@HOST.
    - `only`: the services to deploy. Other services, and objects that these do not use, stay unchanged.
    - `dependencies`: the selected services that the command does not name.
    - `keep_networks`: leave existing networks unchanged even if their settings differ.
    - `legacy_services`: the services with Swarm's behavior, used to detect unchanged files (manager/stacks/services/legacy.py).
    - `inactive`: services that no active profile enables. They stay unchanged if they exist.
    - `files`: the compose files that the project was read from. Without them, the deploy covers the whole stack.
    - `directory`, `project_id`, `other_services`: what clients of 0.8.0 send instead of `files`. The `other_services` stay.
    - `always_enabled`: the services without profiles, if the command names services.
    - `checked_paths`: see manager/stacks/paths/checked_paths.py.
    - `is_edit`: the project is an edited revision, which has all of the stack's services and none of their profiles.
    - `notes`: messages about the files to include in the plan.
    - `renew_volumes`: replaced tasks get new anonymous volumes. On a development node, the requested services are replaced.
    - `volumes`: this stack's volumes on the node that received the request.
    - `local_networks`: the names of that node's own networks if it is for development; None if unknown, as in a rollback.
    - `stale_tasks`: the IDs of that node's tasks whose image tag now refers to another image there.
    - `remove_orphans`: remove all services that the files do not declare.
    - `origin`: the files that the project was read from, which clients compare before the next deploy.
    - `source`: the commit of the project's checkout, if it has one.
    - `history`: the facts about that commit. `unfetched_files`: see manager/stacks/checkouts/unfetched_files.py.
    - `build_attempt`: the attempt of a followed stack's build that sends this deployment.
    - `no_start`: services that are not running are stored as stopped.
    - `recreate`: the services whose tasks are replaced even if nothing has changed.
    - `moved_tags`: whether services with data follow a tag that has moved (common/compose/images.py). Clients of 0.8.0 also send
      "ask" and "keep", which have the same effect as KEEP_FOR_DATA.
    - `own_tags`: the services whose tags the user publishes. The client lists those with a `build`, and the daemon adds those whose
      image is in the built-in registry or refuses anonymous pulls.
    - `resolved_tags`: the services whose tags the daemon resolved, with the time at which a user pulled that image to it, or EPOCH.
    - `import_choice`: see common/compose/import_choice.py. Without one, the nodes are not searched.
    - `compose_projects`: what the daemon found on the nodes. `built_services` lists those whose images an import does not keep.
    - `other_projects`: the services of Docker's projects by name, if none has the stack's name.
    - `accepted_differences`: the texts of the ImportDifferences that the user has accepted.
    - `checked_revisions`: the revision IDs in the responses that the client has checked, or "" for no stack. Each must be current.
    - `build_files`: the `files` of the ImageBuild, for each service that this deploy has built.
    - `accepted_stops`: the texts of the plan's stops that the user has accepted (manager/stacks/deploys/stops.py).
    - `unknown_local_targets`: the targets of the project's backup schedules that the receiving node does not store itself.
    - `backed_up_volumes`: the volumes that seem new to that node, and of which their schedule's target has a backup.
    - `describes_bases`: add the facts about base images to the plan, because builds follow.
    """

    project: Project = {}
    images: dict[str, PinnedImage] = {}
    build_inputs: dict[str, str] = {}
    contents: dict[str, bytes] = {}
    templates: dict[str, VariableTemplate] = {}
    keep_contents: list[str] = []
    credentials: dict[str, str] = msgspec.field(name="Accounts", default_factory=dict)
    author: str = msgspec.field(name="By", default="")
    only: list[str] = []
    dependencies: list[str] = []
    keep_networks: bool = False
    legacy_services: dict[str, dict[str, Any]] = msgspec.field(name="Before", default_factory=dict)
    inactive: list[str] = []
    notes: list[str] = []
    renew_volumes: bool = False
    volumes: list[str] = []
    stale_tasks: list[str] = []
    directory: str = ""
    project_id: str = ""
    remove_orphans: bool = False
    origin: ProjectOrigin | None = None
    source: RevisionSource | None = None
    build_attempt: str = ""
    no_start: bool = False
    recreate: list[str] = []
    moved_tags: Literal["follow", "keep official", "ask", "keep"] = "follow"
    own_tags: list[str] = []
    resolved_tags: dict[str, datetime] = {}
    import_choice: Literal["", "ask", "import", "start empty"] = ""
    compose_projects: list[FoundComposeProject] = []
    built_services: list[str] = []
    other_projects: dict[str, list[str]] = {}
    accepted_differences: list[str] = []
    image_volumes: dict[str, list[str]] = {}
    checked_revisions: list[str] = []
    build_files: dict[str, str] = {}
    local_networks: list[str] | None = None
    other_services: list[str] = []
    always_enabled: list[str] = []
    is_edit: bool = False
    checked_paths: dict[str, bool] = {}
    describes_bases: bool = False
    files: CommandFiles | None = None
    accepted_stops: list[str] | None = None
    unknown_local_targets: list[str] = []
    backed_up_volumes: list[str] = []
    history: CommitHistory | None = None
    unfetched_files: dict[str, list[str]] = {}


class ServiceProgress(Spec, frozen=True, kw_only=True):
    """Records how far a revision has come with one service.

    `spec_version` is the version that the revision deploys. `stable_version` is the last one that has worked for its monitor period, or 0.
    `has_completed` means that this version has run to completion before, whatever becomes of a rerun.
    `was_ready` means that the definition was working before it was superseded in its monitor period, or before it was deployed again.
    `kept_values` means that the service was rolled back to an earlier definition, but with this revision's rotated values.
    `was_fixed` means that a direct update has replaced the failed definition with one that has worked.
    """

    service_id: str
    spec_version: int = 0
    stable_version: int = 0
    has_completed: bool = False
    state: str = DEPLOYING
    error: str = ""
    failed_task: str = ""
    was_ready: bool = False
    kept_values: bool = False
    was_fixed: bool = False


class ServiceFile(Spec, frozen=True, kw_only=True):
    """Records a service's own version of a secret or config (manager/stacks/service_files.py).

    `content` references stored data, and is "" for an external object. `template` is encrypted.
    """

    service: str
    section: str
    key: str
    definition: dict[str, Any] = {}
    content: str = ""
    template: bytes = b""


class Revision(Spec, frozen=True, kw_only=True):
    """Records one deploy. `contents` references stored secret and config data. `note` names the source of a non-file deploy.

    `templates` holds those of the deployment, encrypted. `variables` names the stored variables that the revision applied or restored.

    `service_sources` overrides `source` for the services that run another commit, as after a partial deploy. `service_files`
    does the same for secrets and configs.

    `hostnames` lists the names that need ACME certificates, and `published_names` those that other stacks resolve, by shared network.
    Earlier releases did not record them.

    `project_deploys`: see manager/stacks/checkouts/project_deploys.py. Versions before 0.9.0 do not record them.

    `adopted_routes` has the directly added routes that it replaced by declaring their address for the same service, by compose key.
    They refer to secrets and configs by name.

    `pruned_builds` lists the digests of its images that `shoal system prune --old-builds` has deleted.

    `progress` has a record for each service, by compose key, from which `status` and `error` follow (manager/state/stacks/progress.py). The
    status is "" for revisions from before 0.2.0.
    """

    number: int
    project: Project = {}
    images: dict[str, PinnedImage] = {}
    build_inputs: dict[str, str] = {}
    contents: dict[str, str] = {}
    author: str = msgspec.field(name="By", default="")
    at: datetime = EPOCH
    note: str = ""
    source: RevisionSource | None = None
    status: str = ""
    error: str = ""
    files: dict[
        str, str
    ] = {}  # the image in each project volume, on which services can disagree after a partial deploy
    progress: dict[str, ServiceProgress] = {}
    hostnames: list[str] = []
    templates: bytes = b""
    variables: list[str] = []
    origin: ProjectOrigin | None = None
    service_sources: dict[str, RevisionSource | None] = {}
    service_files: list[ServiceFile] = []
    published_names: dict[str, list[str]] = {}
    pruned_builds: list[str] = []
    project_deploys: list[ProjectDeploy] = []
    adopted_routes: dict[str, list[WebRoute]] = {}


class GitOpsSource(Spec, frozen=True, kw_only=True):
    """Configures GitOps sync from the compose file at `path` on the tip of `branch`, or of the default branch.

    `every` is the poll interval in nanoseconds. `secret` names the cluster secret that holds the repository's token or SSH key.
    `user` names the deploy user whose restrictions apply, and `timeout` limits each attempt of a build, in nanoseconds. With
    `explicit_path`, even the default `path` outranks a stored COMPOSE_FILE. `role` is that of the commits if there is no `user`
    (manager/stacks/gitops/commit_role.py). It is empty in a follow from before 0.9.0, and in a request that keeps it.
    """

    url: str = ""
    branch: str = ""
    path: str = "compose.yaml"
    every: int = 60 * 10**9
    secret: str = ""
    user: str = ""
    timeout: int = 1800 * 10**9
    explicit_path: bool = False
    role: str = ""

    def changes_only_polling(self, previous: GitOpsSource) -> bool:
        """Return whether these settings can replace `previous` without deploying the commit again."""
        with_previous_polling = replace(self, every=previous.every, timeout=previous.timeout, secret=previous.secret)
        return self != previous and with_previous_polling == previous


class StackBuild(Spec, frozen=True, kw_only=True):
    """Records the attempts to build and deploy one commit of a followed repository.

    - `attempt`: the ID of the latest attempt. `image_attempts` counts those of the `attempts` that started to build an image.
    - `variables_version`: the version of the stack's stored variables when that attempt started.
    - `revision`: the revision that holds the deployed commit.
    - `author`: the name of the commit's author. Versions before 0.7.0 do not record it.
    - `blocked_commit`: the commit that a check has stopped, if that is the `error`.
    - `blocking_warnings`: that `error` without its remedies. It is only displayed.
    - `confirmed_commit`: the blocked commit that `stack sync --yes` lets through. An attempt may fetch a later one instead.
    - `error_code`: the `ErrorCode` of `error`, if it has one. It only selects advice.
    - `log`, `log_size`: see manager/stacks/gitops/build_log.py.
    """

    number: int
    source: RevisionSource
    status: str = QUEUED
    error: str = ""
    attempt: str = ""
    attempts: int = 0
    image_attempts: int = 0
    variables_version: int = 0
    revision: int = 0
    queued_at: datetime = EPOCH
    started_at: datetime | None = None
    finished_at: datetime | None = None
    retry_at: datetime | None = None
    log: bytes = b""
    log_size: int = 0
    author: str = ""
    blocked_commit: str = ""
    confirmed_commit: str = ""
    error_code: str = ""
    blocking_warnings: str = ""


class StackSpec(Spec, frozen=True, kw_only=True):
    name: str
    labels: dict[str, str] = {}


class FilesGeneration(Spec, frozen=True, kw_only=True):
    """Names the files image of a project volume. Without an image, a deploy leaves the files, and a rollback removes the newer ones."""

    image: str = ""
    previous_image: str = ""
    is_rollback: bool = False


class RemovedService(Spec, frozen=True, kw_only=True):
    """Holds the `Service.former_services` for the next service of this name."""

    name: str
    former_services: tuple[tuple[str, int], ...] = ()


class DataWriter(Spec, frozen=True, kw_only=True):
    """Records that an image has run on a volume or host path. `service_id` is "" once that service no longer runs it there."""

    source: str
    image: str
    service_id: str = ""


class DataWriters(Spec, frozen=True, kw_only=True):
    """Lists writers in the order in which their images first started. Each change increments `generation`.

    `images` keeps that order, also for recent images that no writer has, so that a rollback does not make one the latest.
    """

    generation: int = 0
    writers: list[DataWriter] = []
    images: list[str] = []


class DeployedFile(Spec, frozen=True, kw_only=True):
    """Lists the services that a compose file declared at its last deploy, and those that it had declared before."""

    declared: list[str] = []
    deleted: list[str] = []


class FileSet(Spec, frozen=True, kw_only=True):
    """Records the compose files of a project that were last deployed together, by name, and the services that this enabled.

    `is_replaced` means that a deploy of other files has passed --remove-orphans since, so that these keep no orphan.
    """

    project: ProjectIdentity
    is_named: bool = False
    files: dict[str, DeployedFile] = {}
    enabled: list[str] = []
    is_replaced: bool = False


class StackProject(Spec, frozen=True, kw_only=True):
    """Lists the services that the same file sets enable. With `has_named_files`, they may not be the stack's application."""

    services: list[str] = []
    has_named_files: bool = False


class UnapprovedDeploys(Spec, frozen=True, kw_only=True):
    """Records for a review the compose files from before the deploys of deploy users, and the digests that they have added."""

    former_files: list[str] = []
    digests: list[str] = []


class Stack(Object, frozen=True, kw_only=True):
    """Stores a stack.

    - `revisions`: the most recent ones within MAX_REVISIONS and MAX_REVISIONS_SIZE, oldest first.
    - `contents`, `credentials`: their secret and config data, and registry credentials, encrypted by the Vault.
    - `follow`: the GitOps source, if any. `commit` is the last deployed commit, and `known_hosts` holds SSH host keys.
    - `sealed_login`: the encrypted user name of the source's URL (manager/stacks/gitops/logins.py).
    - `webhook_secret` (encrypted), `webhook_called_at`, `has_webhook_call`: see manager/stacks/gitops/webhook.py.
    - `builds`: those of the latest commits, oldest first. `sync_error` is the error of the last poll.
    - `sync_requests`, `syncs_served`: how many polls users have requested, and how many of those have finished.
    - `files`: the generation of each project volume, by name (manager/state/stacks/path_files.py).
    - `directories`: the project directory from which `shoal up` last deployed each service, by compose key.
    - `project_ids`: the `ProjectIdentity.id` of each of those directories.
    - `file_sets`: the files that declare each service, in the order of their deploys (manager/stacks/selection/file_sets.py).
    - `removed_services`: those that deploys have removed, oldest first (manager/stacks/services/removed_services.py).
    - `data_writers`: see manager/stacks/deploys/data_writers.py. Versions before 0.9.0 do not record them.
    - `enabled_services`: see manager/stacks/selection/enabled_services.py. Versions before 0.7.0 do not record them.
    - `projects`: see manager/stacks/selection/projects.py. Versions before 0.8.0 do not record them.
    - `ended_jobs`: see manager/state/stacks/ended_jobs.py. Versions before 0.8.0 do not record them.
    - `checked_paths`: see manager/stacks/paths/checked_paths.py. Versions before 0.8.0 do not record them.
    - `unfetched_files`: see manager/stacks/checkouts/unfetched_files.py. Versions before 0.9.0 do not record them.
    - `unapproved_user`, `unapproved_deploys`: see manager/state/access/commit_inputs.py.
    - `canceled_build`: the number of the last build that a user has canceled.
    - `reported_notes`: the notes that deploys do not repeat, by compose key (manager/stacks/deploys/reported_notes.py).
    - `is_new_follow`: no commit was deployed since the stack started to follow. Versions before 0.6.0 do not record it.
    """

    spec: StackSpec
    revisions: list[Revision] = []
    contents: dict[str, bytes] = {}
    follow: GitOpsSource | None = None
    commit: str = ""
    sync_error: str = msgspec.field(name="Trouble", default="")
    builds: list[StackBuild] = []
    sync_requests: int = 0
    syncs_served: int = 0
    known_hosts: str = msgspec.field(name="Hosts", default="")
    credentials: bytes = msgspec.field(name="Accounts", default=b"")
    sealed_login: bytes = b""
    directories: dict[str, str] = {}
    project_ids: dict[str, str] = {}
    files: dict[str, FilesGeneration] = {}
    removed_services: list[RemovedService] = []
    unapproved_user: str = ""
    reported_notes: dict[str, list[str]] = {}
    is_new_follow: bool = False
    enabled_services: list[str] | None = None
    projects: list[StackProject] = []
    ended_jobs: list[str] = []
    checked_paths: dict[str, bool] = {}
    webhook_secret: bytes = b""
    webhook_called_at: datetime | None = None
    has_webhook_call: bool = False
    unapproved_deploys: UnapprovedDeploys | None = None
    canceled_build: int = 0
    file_sets: list[FileSet] = []
    unfetched_files: dict[str, list[str]] = {}
    data_writers: DataWriters = DataWriters()

    @property
    def current_revision(self) -> Revision:
        return self.revisions[-1] if self.revisions else Revision(number=0)

    @property
    def latest_build(self) -> StackBuild | None:
        return self.builds[-1] if self.builds else None

    @property
    def origin(self) -> ProjectOrigin | None:
        """The files of the latest revision that was deployed from a client's files."""
        return next((revision.origin for revision in reversed(self.revisions) if revision.origin), None)
