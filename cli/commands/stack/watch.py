"""Implements `shoal watch`, which syncs local file changes into running tasks."""

from __future__ import annotations

from typing import Any

import click

from cli.api.errors import EXIT_INTERRUPTED, SilentExit
from cli.compose.find import ProjectLoader
from cli.develop.session import confirm_watch_target, create_watch_session
from cli.flags.command import ShoalCommand
from cli.session import CliSession
from cli.show.status_area import StatusLines
from cli.stack.build.images import FullImagePlan
from cli.stack.checks.registry import DeployMode
from cli.stack.commit.plan import print_plan_notes
from cli.stack.deployed.node import DeployTargetNode
from cli.stack.load import load_and_announce_project
from cli.stack.options import project_options, project_options_from, service_options
from cli.stack.pipeline import Deploy
from cli.stack.previews import print_preview_summary


@click.command(cls=ShoalCommand, usage="[SERVICE...]", examples=["shoal watch", "shoal watch --no-up web"])
@project_options
@service_options
@click.option("--no-up", is_flag=True, help="Do not build and deploy the services first")
@click.option("--prune", is_flag=True, default=True, help="Remove replaced images (default true)")
@click.option("--quiet", is_flag=True, help="Hide build output")
@click.option("-y", "--yes", is_flag=True, help="Do not ask for confirmation")
@click.pass_obj
def watch(session: CliSession, /, no_up: bool, prune: bool, quiet: bool, yes: bool, **given: Any) -> None:
    """Builds and deploys the services like `shoal up`, then applies the develop.watch rules whenever files change.

    Ctrl-C leaves the stack running. On a terminal, asks first if the node is remote and not for development, unless you pass --yes,
    --context or -H, or set SHOAL_HOST. The next `shoal up` restores the files that were synced to a remote node.
    """
    client = session.client
    project = load_and_announce_project(session, ProjectLoader(project_options_from(session, given)))
    project = project._replace(is_confirmed=yes)
    node = DeployTargetNode(client)
    images = FullImagePlan(node, project, StatusLines(project.only or project.compose["services"], quiet=quiet))
    mode = DeployMode.WATCH_START if no_up else DeployMode.WATCH_START | DeployMode.FILES
    deploy = Deploy(node, project, images, mode=mode)
    confirm_watch_target(session, project)
    deploy.confirm()
    with create_watch_session(session, project, quiet=quiet, prune=prune) as watcher:
        plan = None
        if not no_up:
            plan = deploy.build_and_commit()
            watcher.record_build(images.built)
            print_plan_notes(plan)
            print_preview_summary(client, project)
        try:
            watcher.run(plan)
        except KeyboardInterrupt:
            raise SilentExit(EXIT_INTERRUPTED) from None
