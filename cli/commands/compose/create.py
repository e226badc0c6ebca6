"""Implements `shoal compose create`."""

from __future__ import annotations

import click

from cli.api.errors import CliError
from cli.compose.find import ProjectLoader
from cli.consent import yes_option
from cli.flags.command import ShoalCommand
from cli.session import CliSession
from cli.show.status_area import StatusLines
from cli.stack.build.existing_images import MissingImagePlan
from cli.stack.build.flags import BuildFlags
from cli.stack.build.prepare import plan_images
from cli.stack.commit.commit import CommitOptions
from cli.stack.commit.plan import print_plan_notes
from cli.stack.deployed.node import DeployTargetNode
from cli.stack.load import load_and_announce_project
from cli.stack.options import project_options_from, remove_orphans_option, service_options
from cli.stack.pipeline import Deploy
from cli.stack.up_flags import PULL_POLICIES, override_pull_policy


@click.command(cls=ShoalCommand, usage="[SERVICE...]", examples=["shoal compose create && shoal compose start db"])
@click.option("--build", is_flag=True, help="Build the images first, even if they exist")
@click.option("--no-build", is_flag=True, help="Do not build; use the most recently built images")
@click.option("--force-recreate", is_flag=True, help="Accepted for compatibility: `start` creates the containers")
@click.option("--no-recreate", is_flag=True, help="Do not change services that are already deployed")
@click.option("--pull", type=click.Choice(PULL_POLICIES), help="Override the pull_policy of the services")
@click.option("--quiet-pull", is_flag=True, help="Accepted for compatibility: nodes pull silently")
@remove_orphans_option
@yes_option
@service_options
@click.pass_obj
def create(
    session: CliSession,
    /,
    build: bool,
    no_build: bool,
    no_recreate: bool,
    pull: str | None,
    remove_orphans: bool,
    yes: bool,
    **given: object,
) -> None:
    """New services are deployed stopped, and stopped ones stay stopped. A running service is updated if its definition changed."""
    if build and no_build:
        raise CliError("--build and --no-build are mutually exclusive")
    project = load_and_announce_project(session, ProjectLoader(project_options_from(session, given)))
    project = project._replace(is_confirmed=yes, keeps_deployed_services=no_recreate, remove_orphans=remove_orphans)
    if pull:
        project = override_pull_policy(project, pull)
    node = DeployTargetNode(session.client)

    if no_build:
        lines = StatusLines(project.only or project.compose["services"])
        images = plan_images(node, project, lines, BuildFlags(no_build=True))
    else:
        images = MissingImagePlan(node, project, rebuild=build)
    print_plan_notes(Deploy(node, project, images, CommitOptions(no_start=True)).run())
