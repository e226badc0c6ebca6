"""Tests which of the server's env files `up --import` stores."""

from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from cli.api.errors import CliError
from cli.compose.find import ComposeProjectOptions, ProjectLoader
from cli.stack.checkout.server_env import ServerEnvFiles
from common.compose.variables import StoredVariables
from common.composefile.env_files import resolve_environment
from tests.harness.git_repository import GitRepository


@pytest.fixture
def loader(tmp_path: Path) -> ProjectLoader:
    repository = GitRepository(tmp_path / "shop")
    compose = "services: {web: {image: app, env_file: web.env}}"
    repository.commit({"compose.yaml": compose, ".env": "KEY=sample", "web.env": "MODE=1"})
    return ProjectLoader(ComposeProjectOptions(files=[str(repository.directory / "compose.yaml")]), shell={})


def import_files(loader: ProjectLoader, dotenv: str, web: str = "MODE=1", **stored: str) -> list[dict[str, Any]]:
    """Return the updates that are sent for a server with these files."""
    client = Mock()
    client.get.return_value = [{"Project": {".env": dotenv}, "Services": {"web.env": web}}]
    files = ServerEnvFiles(client, loader)
    files.read(StoredVariables(stored, references={}))
    files.store()
    return [call.args[1] for call in client.post.call_args_list]


def test_files_that_equal_the_commit_are_not_stored(loader: ProjectLoader) -> None:
    assert import_files(loader, "KEY=sample") == []


def test_edited_files_are_stored_with_their_references(loader: ProjectLoader) -> None:
    dotenv, web = import_files(loader, "KEY=real\nBARE", "KEY=shadowed\nDB=shop\nURL=$KEY@$DB")
    assert dotenv["Set"] == {"KEY": "real"}
    assert web["Set"]["URL"] == "real@shop"
    assert web["Expressions"]["URL"]["References"] == {"KEY": "KEY", "DB": "web.env:DB"}


def test_value_from_the_servers_shell_has_to_be_stored_first(loader: ProjectLoader) -> None:
    with pytest.raises(CliError, match="shoal env set -p shop DATA"):
        import_files(loader, "DATA=${HOME}/notes")
    [update] = import_files(loader, "DATA=${HOME}/notes", DATA="/home/ann/notes")
    assert update["Set"] == {"DATA": "/home/ann/notes"}


@pytest.mark.parametrize("env_file", [".env", "web.env"])
def test_service_keeps_the_project_name_that_is_not_stored(
    loader: ProjectLoader, tmp_path: Path, env_file: str
) -> None:
    (tmp_path / "shop/compose.yaml").write_text(f"services: {{web: {{image: app, env_file: {env_file}}}}}")
    text = "COMPOSE_PROJECT_NAME=shop\nKEY=real"
    client = Mock()
    client.get.return_value = [{"Project": {".env": text}, "Services": {"web.env": text}}]

    stored = ServerEnvFiles(client, loader).read(StoredVariables(references={}))
    compose = loader.with_stored(stored).load().compose
    assert resolve_environment("web", compose) == {"COMPOSE_PROJECT_NAME": "shop", "KEY": "real"}
    assert "shop" not in stored.values.values()
