"""Lets a terminal choose whether a moved tag gives a service with data another image (manager/stacks/services/moved_tags.py)."""

from __future__ import annotations

from cli.api.errors import ApiError, CliError
from cli.stack.commit.plan import read_deploy_error
from cli.stack.commit.request import DeploymentBody
from common.compose.images import ASK_FOR_DATA, FOLLOW_DATA_STORES, KEEP_DATA_STORES, KEEP_FOR_DATA, KEEP_OFFICIAL


def with_tag_choice(body: DeploymentBody, follows_moved_tags: bool | None) -> DeploymentBody:
    """Add the user's choice. Without one, the managers reject the deployment if there is anything to choose."""
    if body["MovedTags"] != KEEP_OFFICIAL or follows_moved_tags:
        return body
    return {**body, "MovedTags": ASK_FOR_DATA if follows_moved_tags is None else KEEP_FOR_DATA}


def with_terminal_default(body: DeploymentBody, follows_moved_tags: bool | None) -> DeploymentBody:
    """Keep the images of data stores unless the user has chosen otherwise, whether or not the stack is strict."""
    if "DataStoreTags" not in body:  # `stack deploy` follows every tag
        return body
    return {**body, "DataStoreTags": FOLLOW_DATA_STORES if follows_moved_tags else KEEP_DATA_STORES}


def read_moved_tags(error: CliError) -> list[str]:
    """Return the descriptions of the tags that the managers want a choice for."""
    if not isinstance(error, ApiError):
        return []
    return [*read_deploy_error(error).get("MovedTags", ())]
