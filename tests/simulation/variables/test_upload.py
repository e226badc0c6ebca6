"""Tests that an uploaded env file is stored exactly as `shoal env import` stores it."""

from base64 import b64encode
from typing import Any

import pytest

from tests.simulation.variables.checkout import STACK_PATH, Checkout

pytestmark = pytest.mark.long

TEXT = """# production
URL=db://app:${KEY}@db # a later line
export KEY = 'pä$word'
PEM="first
second\\n"
PORT=${UNSET_PORT:-80}
COMPOSE_PROJECT_NAME=other
"""


def upload(laptop: Checkout, stack_path: str, content: bytes, **fields: Any) -> dict[str, Any]:
    return laptop.cluster.post(f"{stack_path}/variables/import", {"Content": b64encode(content).decode(), **fields})


def test_upload_and_command_store_the_same_in_every_encoding(laptop: Checkout) -> None:
    for encoding in ("utf-8", "utf-8-sig", "utf-16", "utf-16-be", "utf-32"):
        content = TEXT.replace("\n", "\r\n").encode(encoding)
        (laptop.directory / "production.env").write_bytes(content)
        output = laptop.shoal(f"env import -p shop-command-{encoding} --as .env production.env")
        result = upload(laptop, f"{STACK_PATH}-upload-{encoding}", content, FileName="production.env", As=".env")

        stored = laptop.cluster.get(f"{STACK_PATH}-upload-{encoding}/variables/values?files=1")
        assert stored == laptop.cluster.get(f"{STACK_PATH}-command-{encoding}/variables/values?files=1")
        assert stored["Values"][".env:URL"] == "db://app:pä$word@db"
        assert "\n".join(result["Notes"]) in output


def test_upload_stands_in_for_the_deployed_env_file_of_its_name(laptop: Checkout) -> None:
    project = "services: {web: {image: app, env_file: [{path: pay.env, format: raw}]}, other: {image: app}}"
    laptop.write({"compose.yaml": project, "pay.env": "KEY=old"})
    laptop.shoal("up --wait")

    result = upload(laptop, STACK_PATH, b'KEY="$new"', FileName="pay.env", Raw=True)
    assert result["Added"] == ["pay.env:KEY"]
    assert laptop.environment() == {"KEY": "old"}

    plan = laptop.cluster.post(f"{STACK_PATH}/variables/apply", {})
    assert [step["Name"] for step in plan["Steps"] if step.get("Restarts")] == ["shop_web"]
    assert laptop.environment() == {"KEY": '"$new"'}
