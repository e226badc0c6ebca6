"""Deploys a followed repository's checkout with the steps of `shoal up`."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, redirect_stderr, redirect_stdout
from pathlib import Path
from typing import TextIO

from cli.api.client import DaemonClient
from cli.api.errors import ApiError, CliError, ForeignPlatformError
from cli.compose.diagnostics import reporting_compose_errors
from cli.compose.find import ComposeProject
from cli.credentials import keep_credentials_in_memory
from cli.follow.boundary import check_inside_checkout
from cli.follow.events import EventWriter, LoggedStatusLines
from cli.follow.missing_files import MissingComposeFile, describe_alternatives
from cli.follow.project import describe_followed_project, find_followed_name, load_followed_project
from cli.stack.build.flags import BuildFlags
from cli.stack.build.prepare import plan_images
from cli.stack.checkout.variables import require_stored_variables, warn_about_env_files
from cli.stack.commit.plan import format_deploy_plan, print_plan_notes
from cli.stack.commit.plan_masking import mask_plan_values
from cli.stack.confirm.confirmation import DeployStopped
from cli.stack.deployed.node import DeployTargetNode
from cli.stack.pipeline import Deploy
from common.compose.variables import SELECTION_VARIABLES, StoredVariables, split_variable_key
from common.protocol.checkout_job import CheckoutJob
from common.reasons import ErrorCode


def deploy_checkout(client: DaemonClient, job: CheckoutJob, out: TextIO) -> None:
    """Deploy the checkout in the working directory, without waiting for its tasks. The events, including any error, go to `out`."""
    events = EventWriter(out)
    root = Path.cwd()
    try:
        with redirect_stdout(events), redirect_stderr(events):
            if job.get("finds_files"):
                stored = require_stored_variables(client, job["stack"])
                _hide_stored_values(events, stored)
                for event in describe_followed_project(job, stored, DeployTargetNode(client)):
                    events.send(event)
            elif job.get("finds_name"):
                events.send({"ProjectName": find_followed_name(job)})
            else:
                _deploy(client, job, events)
    except DeployStopped as stop:
        advice = f"Nothing was changed. If this is intended, run `shoal stack sync --yes {job['stack']}`."
        events.send_error("\n".join([*stop.harms, advice]), is_blocked=True, warnings=stop.summary)
    except ForeignPlatformError as error:
        events.send_error(error.message, needed_platform=error.platform)
    except MissingComposeFile as error:
        for event in describe_alternatives(root):
            events.send(event)
        events.send_error(error.message, field=error.field)
    except ApiError as error:
        events.send_error(error.reason, code=error.code)
    except CliError as error:
        events.send_error(error.message, code=error.code)


def _deploy(client: DaemonClient, job: CheckoutJob, events: EventWriter) -> None:
    keep_credentials_in_memory(job["credentials"])
    stored = require_stored_variables(client, job["stack"])
    _hide_stored_values(events, stored)

    node = DeployTargetNode(client)
    root = Path.cwd()
    project = load_followed_project(job, stored, node)
    is_confirmed = job.get("confirmed_commit") == job["source"]["Commit"]
    project = project._replace(followed_root=str(root), is_confirmed=is_confirmed)
    print(f"Stack {project.name} from {', '.join(project.files.names)}")
    warn_about_env_files(project)
    with reporting_compose_errors(file=project.compose):
        check_inside_checkout(project, root)
    lines = LoggedStatusLines(project.compose["services"], events)
    if rebuild := job.get("rebuild"):
        from cli.stack.build.rebuild import rebuild_on_current_bases  # importing the build client is slow

        events.send({"KeepsCheckout": _can_keep_checkout(project)})
        events.send({"Digest": rebuild_on_current_bases(node, project, lines, rebuild["Service"], rebuild["Digest"])})
        return

    flags = BuildFlags(verifies_unchanged=job.get("verifies_builds", False))
    images = plan_images(node, project, lines, flags)
    deploy = Deploy(node, project, images)
    with _listing_build_needs(project):
        deploy.confirm()
        events.send({"KeepsCheckout": _can_keep_checkout(project)})
        plan = deploy.build_and_commit({"Source": job["source"], "BuildAttempt": job["attempt"]})

    print_plan_notes(plan)
    print(*format_deploy_plan(mask_plan_values(plan, stored.values.values())), sep="\n")


@contextmanager
def _listing_build_needs(project: ComposeProject) -> Iterator[None]:
    """Complete an error about the commit's role, so that it has all that the project needs."""
    try:
        yield
    except CliError as error:
        if error.code != ErrorCode.FORBIDDEN:
            raise
        from cli.follow.build_needs import list_build_needs  # importing the build client is slow

        reason = error.reason if isinstance(error, ApiError) else error.message
        raise CliError("\n".join([reason, *list_build_needs(project)]), code=error.code) from None


def _hide_stored_values(events: EventWriter, stored: StoredVariables) -> None:
    events.hide(value for key, value in stored.values.items() if split_variable_key(key)[1] not in SELECTION_VARIABLES)


def _can_keep_checkout(project: ComposeProject) -> bool:
    """Return whether the checkout stays on the node's disk to speed up the next build. One that holds secrets does not."""
    has_builds = any(service.get("build") for service in project.compose["services"].values())
    has_secrets = any(secret.get("file") or secret.get("content") for secret in project.compose["secrets"].values())
    return has_builds and not has_secrets
