"""Deploys the stack `shop` without a checkout: from the dashboard's editor, or from a followed repository."""

import json

import msgspec

from tests.simulation.variables.checkout import STACK_PATH, Checkout
from worker.api.projects.reading import read_compose_project


def edit(editor: Checkout, **settings: object) -> str:
    """Deploy the current revision with more settings for web, from an empty directory. Return the edited text."""
    stored = editor.cluster.get(f"{STACK_PATH}/variables/values?files=1&revision={editor.revision()}")
    project = stored["Editable"]["Project"]
    text = json.dumps(project | {"services": {"web": project["services"]["web"] | settings}})
    editor.write({"edited.yaml": text})
    deployment = read_compose_project(str(editor.directory / "edited.yaml"), "shop", (), stored)
    editor.cluster.post(STACK_PATH, msgspec.to_builtins(deployment))
    editor.cluster.wait(30)
    return text


def follow(laptop: Checkout, files: dict[str, str], flags: str = "", code: int = 0) -> str:
    url = laptop.cluster.push("shop", files)
    laptop.shoal(f"stack follow -p shop {flags} {url}")
    laptop.shoal("stack sync shop", code)
    return url
