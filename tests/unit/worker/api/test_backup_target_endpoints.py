"""Tests how a node parses a new backup target's credentials and chooses its key."""

from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, Mock

import msgspec
import pytest
from aiohttp.test_utils import TestClient, TestServer

from common.api import http
from common.api.parse import parse_json
from common.errors import InvalidArgument, Unavailable
from common.notation.pairs import collect_credentials
from worker.api.backups.backup_targets import BackupTargetEndpoints, CreateBackupTargetRequest
from worker.api.backups.backups import BackupRequest
from worker.storage.backups.targets import BackupTargetStore

PATH = "/shoal/v1/volumes/targets"


@pytest.fixture
def backups(tmp_path: Path) -> Mock:
    return Mock(
        targets=BackupTargetStore(tmp_path), normalize_key=AsyncMock(return_value=""), verify_new_target=AsyncMock()
    )


@pytest.fixture
async def client(backups: Mock) -> AsyncIterator[TestClient[Any, Any]]:
    app = http.create_http_application()
    app.add_routes(BackupTargetEndpoints(backups, Mock(has_local_manager=False), Mock()).routes())
    async with TestClient(TestServer(app)) as client:
        yield client


async def test_retry_uses_the_key_that_may_have_created_the_repository(
    client: TestClient[Any, Any], backups: Mock
) -> None:
    backups.verify_new_target.side_effect = [Unavailable("the connection was lost"), None, None]
    request = {"Name": "nas", "Repository": "/nas", "Verify": True}
    assert (await client.post(PATH, json=request)).status == 503
    await client.post(PATH, json=request | {"Name": "other", "Repository": "/other"})
    created = await (await client.post(PATH, json=request)).json()

    first, other, retried = (call.args[0].key for call in backups.verify_new_target.call_args_list)
    assert first == retried == created["Key"] == backups.targets.find("nas").key
    assert other != first


async def test_credentials_are_parsed_like_an_env_file(client: TestClient[Any, Any], tmp_path: Path) -> None:
    text = '\ufeff# S3\r\nexport A="b c"\r\n\n  D=$HOME#=\nRESTIC_REPOSITORY=/other'
    file = tmp_path / "s3.env"
    file.write_text(text)
    response = await client.post(f"{PATH}/credentials", json={"Text": text, "Repository": "/nas"})
    assert await response.json() == {
        "Env": collect_credentials([str(file)], []),
        "Warnings": ["RESTIC_REPOSITORY is ignored in favor of the REPOSITORY argument"],
    }


@pytest.mark.parametrize("line", ["PATH", "export PATH", "=hush", "A = hush", 'export A="hush'])
async def test_invalid_credentials_reveal_no_value(client: TestClient[Any, Any], line: str) -> None:
    response = await client.post(f"{PATH}/credentials", json={"Text": f"A=1\n{line}"})
    assert response.status == 400
    assert await response.json() == {"message": 'invalid line 2: expected NAME=VALUE or export NAME="VALUE"'}


def test_request_that_may_be_forwarded_to_a_worker_has_only_the_password() -> None:
    request = parse_json('{"Volume": "data", "Key": "password:cluster:hush"}', BackupRequest)
    assert request.key == "password"
    assert b"hush" not in msgspec.json.encode(request)


@pytest.mark.parametrize(
    ("variable", "key"),
    [("password", "password:cluster:new\n"), ("password:cluster:old", "password:cluster:new")],
)
def test_key_may_accompany_credentials_that_have_its_password(variable: str, key: str) -> None:
    request = CreateBackupTargetRequest(name="nas", repository="/nas", env=[f"RESTIC_PASSWORD={variable}"], key=key)
    target, passphrase = request.to_target()
    assert (target.key, target.environment, passphrase) == ("password", {}, "new")


def test_key_is_refused_next_to_another_password() -> None:
    request = CreateBackupTargetRequest(name="nas", repository="/nas", env=["RESTIC_PASSWORD=a"], key="b:cluster:c")
    with pytest.raises(InvalidArgument, match="different keys"):
        request.to_target()
