"""Requests a poll of a followed repository, and waits for the resulting build."""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING, Any

from cli.api.client import DaemonClient
from cli.api.clock import PollTimer
from cli.api.errors import CliError
from cli.api.urls import stack_api_path
from cli.escape import echo, escape_controls_keep_newlines
from cli.show.revision_source import describe_source
from common.text.commits import format_commit

if TYPE_CHECKING:
    from common.responses.builds import BuildJson, BuildListJson, BuildLogJson, SyncRequestedJson
    from common.responses.plans import Plan, Step
    from common.responses.stacks import StackDetailJson

_POLL_INTERVAL = 0.25  # seconds
_FINAL_LOG_TIMEOUT = 3.0  # seconds; a leader that stops right after the deploy never saves the end of the log


def builds_api_path(stack: str) -> str:
    return stack_api_path(stack, "builds")


def describe_build_outcome(build: BuildJson) -> str:
    """Return the status of the build's revision, if it has one. Scripts know a success as "deployed"."""
    outcome = build["Outcome"] or "unknown"
    return "deployed" if outcome == "succeeded" else outcome


def request_poll(
    client: DaemonClient,
    stack: str,
    *,
    force: bool,
    approve: bool = False,
    yes: bool = False,
    accept_host_key: bool = False,
) -> BuildJson | None:
    """Return the build of the latest commit, or None if an earlier release deployed that commit. Raises CliError."""
    query: dict[str, Any] = {"force": force, "approve": approve, "yes": yes, "accept-host-key": accept_host_key or None}
    requested: SyncRequestedJson = client.post(stack_api_path(stack, "sync"), **query)
    if yes:
        _report_confirmation(stack, requested.get("ConfirmedCommit", ""))

    request = requested["Request"]
    timer = PollTimer(client.clock, _POLL_INTERVAL)
    while (state := fetch_builds(client, stack))["SyncsServed"] < request:
        timer.sleep()
    if state["PollError"]:
        raise CliError(state["PollError"])
    return state["Builds"][-1] if state["Builds"] else None


def _report_confirmation(stack: str, commit: str) -> None:
    if commit:
        echo(f"Letting blocked commit {format_commit(commit)} through", err=True)
    else:
        echo(f"WARNING: stack {stack} has no blocked commit, so --yes has no effect", err=True)


def wait_for_build(client: DaemonClient, stack: str, number: int) -> BuildJson:
    """Print the build's log, and that of any newer build that cancels it. Return the one that deployed. Raises CliError."""
    while (build := _follow_log(client, stack, number))["Status"] == "canceled":
        message = f"build {number} was canceled: {build['Error']}"
        latest = fetch_builds(client, stack)["Builds"][-1]["Number"]
        if latest == number:
            raise CliError(message)
        echo(f"WARNING: {message}", err=True)
        number = latest

    if build["Status"] == "failed":
        raise CliError(f"commit {describe_source(build['Source'])} was not deployed, and stack {stack} is unchanged")
    return build


def fetch_builds(client: DaemonClient, stack: str) -> BuildListJson:
    state: BuildListJson = client.get(builds_api_path(stack))
    if not state["Following"]:
        raise CliError(f"stack {stack} does not follow a repository: run `shoal stack follow` first")
    return state


def _follow_log(client: DaemonClient, stack: str, number: int) -> BuildJson:
    offset = 0
    timer = PollTimer(client.clock, _POLL_INTERVAL)
    active_at = client.clock.monotonic()
    while True:
        build: BuildLogJson = client.get(f"{builds_api_path(stack)}/{number}", offset=offset)
        sys.stderr.write(escape_controls_keep_newlines(build["Log"]))
        offset = build["LogSize"]
        if build["Status"] in ("queued", "building"):
            active_at = client.clock.monotonic()
        elif build["FinishedAt"] or client.clock.monotonic() - active_at > _FINAL_LOG_TIMEOUT:
            return build
        timer.sleep()


def plan_for_revision(client: DaemonClient, stack: str, number: int) -> Plan:
    """Return a plan with which a DeploymentMonitor awaits the recorded outcome of the revision's services."""
    from common.compose.service_names import cluster_service_name  # importing it first would delay the build

    deployed: StackDetailJson = client.get(stack_api_path(stack), projects=0)
    revisions = deployed["Revisions"]
    keys = [key for revision in revisions if revision["Number"] == number for key in revision.get("Progress", ())]
    steps: list[Step] = [
        {"Kind": "service", "Name": cluster_service_name(stack, key), "Key": f"services.{key}", "Action": "keep"}
        for key in keys
    ]
    notes = []
    if revisions and (current := revisions[-1]["Number"]) != number:
        notes.append(f"revision {current} has replaced this commit's revision {number}: --force deploys it again")
    return {"Name": stack, "Revision": number, "Changed": True, "Steps": steps, "Notes": notes}
