"""Tests secret and config files: paths, ownership, templates and in-place updates."""

import asyncio
import os
from pathlib import Path

import pytest

from common.errors import InvalidArgument, NotFound
from common.model import Config, ConfigSpec, NodeDescription, Secret, SecretSpec
from common.model.service import ConfigReference, FileTarget, SecretReference
from common.model.shared import Driver
from common.protocol.wire import Assignments
from tests.harness.tasks import make_assignments, task
from worker.agent.containers import files as files_module
from worker.agent.containers.files import SecretOrConfigFile, TaskSecretConfigFiles, task_secret_and_config_files

NODE = NodeDescription(hostname="host1")
GO_TEMPLATE_DRIVER = Driver(name="golang")


def secret(data: bytes, **spec: object) -> Secret:
    return Secret(id="s", spec=SecretSpec(name="password", data=data, **spec))  # type: ignore[arg-type]


def config(data: bytes, **spec: object) -> Config:
    return Config(id="c", spec=ConfigSpec(name="settings", data=data, **spec))  # type: ignore[arg-type]


SECRET_REF = SecretReference(secret_id="s", secret_name="password")
CONFIG_REF = ConfigReference(config_id="c", config_name="settings", file=FileTarget(name="/etc/app.conf"))


def render_files(assignments: Assignments) -> list[SecretOrConfigFile]:
    test_task = task(secrets=[SECRET_REF], configs=[CONFIG_REF], env=["LEVEL=debug"])
    return list(task_secret_and_config_files(test_task, assignments, NODE))


def test_secrets_default_to_run_secrets_and_configs_use_their_target() -> None:
    files = render_files(make_assignments(secrets={"s": secret(b"x")}, configs={"c": config(b"y")}))
    assert [(file.path, file.data) for file in files] == [("/run/secrets/password", b"x"), ("/etc/app.conf", b"y")]
    assert files[0].target.mode == 0o444


def test_absolute_secret_target_is_used_unchanged() -> None:
    reference = SecretReference(
        secret_id="s", secret_name="password", file=FileTarget(name="/app/key", mode=0o400, uid="7")
    )
    [file] = task_secret_and_config_files(
        task(secrets=[reference]), make_assignments(secrets={"s": secret(b"x")}), NODE
    )
    assert (file.path, file.target.mode, file.target.uid) == ("/app/key", 0o400, "7")


def test_templates_may_include_environment_and_secrets() -> None:
    reference = SecretReference(secret_id="s", secret_name="password", file=FileTarget(name="pw"))
    test_task = task(secrets=[reference], configs=[CONFIG_REF], env=["LEVEL=debug"])
    text = b'{{.Service.Name}} {{env "LEVEL"}} {{secret "pw"}}'
    files = list(
        task_secret_and_config_files(
            test_task,
            make_assignments(secrets={"s": secret(b"x")}, configs={"c": config(text, templating=GO_TEMPLATE_DRIVER)}),
            NODE,
        )
    )
    assert files[1].data == b"web debug x"


def test_without_a_template_driver_nothing_is_expanded() -> None:
    files = render_files(make_assignments(secrets={"s": secret(b"{{.Task.ID}}")}, configs={"c": config(b"{{")}))
    assert [file.data for file in files] == [b"{{.Task.ID}}", b"{{"]


@pytest.mark.parametrize(
    ("assignments", "error"),
    [
        (make_assignments(configs={"c": config(b"")}), NotFound),
        (
            make_assignments(secrets={"s": secret(b"", templating=Driver(name="jinja"))}, configs={"c": config(b"")}),
            InvalidArgument,
        ),
        (
            make_assignments(
                secrets={"s": secret(b"")}, configs={"c": config(b"\xff{{", templating=GO_TEMPLATE_DRIVER)}
            ),
            InvalidArgument,
        ),
    ],
)
def test_missing_secret_or_invalid_template_is_rejected(assignments: Assignments, error: type[Exception]) -> None:
    with pytest.raises(error):
        render_files(assignments)


async def test_mounted_files_are_updated_in_place(tmp_path: Path) -> None:
    """A reader sees the old content or the new, never a mix. The change stays pending until the task is signaled."""
    test_task = task(secrets=[SECRET_REF])
    files, path = TaskSecretConfigFiles(tmp_path), tmp_path / test_task.id / "0"
    path.parent.mkdir()
    path.write_bytes(b"long ago")
    assert not await files.rewrite_and_check_signal_due(
        test_task, make_assignments(secrets={"s": secret(b"long ago")}), NODE
    )
    with path.open("rb", buffering=0) as mounted:
        prefix = mounted.read(4)
        renewing = asyncio.ensure_future(
            files.rewrite_and_check_signal_due(test_task, make_assignments(secrets={"s": secret(b"new")}), NODE)
        )
        await asyncio.wait([renewing], timeout=0.02)
        assert prefix + mounted.read() == b"long ago"
        file = os.fstat(mounted.fileno())
    assert await renewing
    assert (path.read_bytes(), os.path.samestat(path.stat(), file)) == (b"new", True)
    assert await files.rewrite_and_check_signal_due(test_task, make_assignments(secrets={"s": secret(b"new")}), NODE)
    files.mark_signaled(test_task.id)
    assert not await files.rewrite_and_check_signal_due(
        test_task, make_assignments(secrets={"s": secret(b"new")}), NODE
    )


async def test_open_file_does_not_block_an_update_past_the_timeout(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(files_module, "FILE_LEASE_TIMEOUT", 0.01)
    test_task = task(secrets=[SECRET_REF])
    path = tmp_path / test_task.id / "0"
    path.parent.mkdir()
    path.write_bytes(b"long ago")
    with path.open("rb") as reader:
        assert await TaskSecretConfigFiles(tmp_path).rewrite_and_check_signal_due(
            test_task, make_assignments(secrets={"s": secret(b"new")}), NODE
        )
        assert reader.read() == b"new"
