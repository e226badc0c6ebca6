"""Implements `shoal compose config`."""

from __future__ import annotations

import click

from cli.compose.diagnostics import EXIT_INVALID_COMPOSE, reporting_compose_errors
from cli.compose.render import render_compose_sections
from cli.flags.command import ShoalCommand
from cli.names.arguments import names_argument
from cli.session import CliSession
from cli.stack.checkout.shared_images import built_image_name
from cli.stack.current import load_current_project
from common.composefile.normalize import normalize_project


@click.command(
    cls=ShoalCommand, usage="[SERVICE...]", examples=["shoal compose config", "shoal compose config --services"]
)
@click.option("--format", "form", type=click.Choice(("yaml", "json")), default="yaml", help="Output format")
@click.option("--images", is_flag=True, help="Only print the image names")
@click.option("-q", "--quiet", is_flag=True, help="Only validate the files")
@click.option("--services", is_flag=True, help="Only print the service names")
@click.option("--stored", is_flag=True, help="Use and reveal the stack's stored variables")
@click.option("--volumes", is_flag=True, help="Only print the volume names")
@names_argument("SERVICE", required=False)
@click.pass_obj
def config(
    session: CliSession,
    form: str,
    images: bool,
    quiet: bool,
    services: bool,
    stored: bool,
    volumes: bool,
    names: tuple[str, ...],
) -> None:
    """Contacts the daemon only with --stored. `shoal plan` also checks the project against the cluster."""
    project = load_current_project(session, names, offline=not stored)
    with reporting_compose_errors(EXIT_INVALID_COMPOSE, project.compose):
        normalize_project(project.compose)
    selected = {name: project.compose["services"][name] for name in project.only or project.compose["services"]}
    if quiet:
        return
    if services or volumes or images:
        image_names = (entry.get("image") or built_image_name(project, name) for name, entry in selected.items())
        for line in selected if services else project.compose["volumes"] if volumes else image_names:
            print(line)
        return
    sections = {**project.compose.sections, "services": selected}
    print(render_compose_sections(sections, name=project.name, as_json=form == "json"), end="")
