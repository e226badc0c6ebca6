"""Chooses among the earlier builds of a service for --no-build."""

from __future__ import annotations

from cli.escape import echo, escape_control_chars
from cli.stack.build.records import BuildRecords, ServiceBuilds
from cli.stack.deployed.deployed_images import Image, format_image


def choose_prebuilt_image(records: BuildRecords, name: str, latest: Image) -> Image:
    """Return the tag's `latest` image, unless another checkout or stack has built it from other files and there is an alternative."""
    builds = records.find(name)
    if builds is None or not (builds.is_latest_foreign or builds.is_latest_of_other_stack):
        return latest

    builder = "another stack" if builds.is_latest_of_other_stack else "another checkout"
    image = _find_alternative(records, name, builds)
    if image is None:  # a pipeline's deploy job can lack the generated files that its build job had
        note = f"WARNING: {name} gets an image that {builder} has built from other files, because of --no-build"
    else:
        note = f"{name}: using {format_image(image)}, because {builder} has built the newest image from other files"
    if image != latest:
        echo(escape_control_chars(note), err=True)
    return image or latest


def _find_alternative(records: BuildRecords, name: str, builds: ServiceBuilds) -> Image | None:
    if builds.own:
        return builds.own
    deployed = records.find_deployed_under_tag(name)
    if deployed and records.has_deployed_inputs(name):
        return deployed
    if builds.is_latest_of_other_stack and not records.is_image_named(name):
        return builds.deployed_match or deployed
    return None
