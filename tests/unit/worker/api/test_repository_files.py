"""Tests that a followed repository's files are compared with the stack's volumes before they are stored."""

import json
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from common.compose.errors import ComposeError
from common.composefile.project_paths import ProjectPaths
from common.model import Deployment
from common.projectfiles.deployed import DeployedPaths
from common.protocol.project_files_api import CheckFilesResponse
from tests.harness.project_volume import write_files
from worker.api.projects.repository_files import send_checkout_paths


async def test_a_conflict_stops_the_deploy_and_a_deletion_is_noted(tmp_path):
    write_files(tmp_path, {"app/code": "1"})
    source = str(tmp_path / "app")
    service = {"volumes": [{"type": "bind", "source": source, "target": "/app"}]}
    deployment = Deployment(project={"services": {"web": service}, "volumes": {}})
    paths = ProjectPaths({source: "app"}, ["app"], {})
    responses = [CheckFilesResponse(conflicts=["content/code"]), CheckFilesResponse(removals=["content/old"])]
    files = SimpleNamespace(
        manager=SimpleNamespace(call=AsyncMock(return_value=json.dumps(DeployedPaths(volumes=["app"]).to_json()))),
        registry="localhost:5000",
        image_reference=lambda stack, tag: tag,
        check=AsyncMock(side_effect=responses),
        store=AsyncMock(),
    )

    with pytest.raises(ComposeError, match=r"would overwrite ./app/code"):
        await send_checkout_paths(files, "shop", tmp_path, deployment, paths)
    files.store.assert_not_awaited()

    sent = await send_checkout_paths(files, "shop", tmp_path, deployment, paths)
    assert sent.notes == ["deleting files that the project no longer has: ./app/old"]
    files.store.assert_awaited_once()
