"""Tests which errors a node finds in a prepared container's image before the container starts."""

from datetime import UTC, datetime
from pathlib import Path

import pytest

from common.errors import InvalidArgument
from common.model.container import ContainerConfig, HostConfig
from worker.agent.containers.start_check import check_image_files
from worker.engine.container.record import ContainerRecord
from worker.engine.spec.mounts import anonymous_volume


@pytest.fixture
def rootfs(tmp_path: Path) -> Path:
    for directory in ("usr/bin", "etc", "app"):
        (tmp_path / directory).mkdir(parents=True)
    (tmp_path / "bin").symlink_to("/usr/bin")
    (tmp_path / "usr/bin/serve").touch(0o755)
    (tmp_path / "usr/bin/python").symlink_to("/venv/bin/python")
    (tmp_path / "app/run.sh").touch(0o644)
    (tmp_path / "etc/passwd").write_text("www:x:33:33::/:/bin/sh\n")
    return tmp_path


@pytest.mark.parametrize(
    ("command", "user", "mount", "error"),
    [
        ("serve", "www", "/data", ""),
        ("/bin/serve", "1000", "/data", ""),
        ("srve", "", "/data", "executable file not found in"),
        ("/bin/sh", "", "/data", "no such file or directory"),  # the host has one
        ("./run.sh", "", "/data", "permission denied"),
        ("./run.sh", "", "/app", ""),
        ("tool", "", "/usr/local/bin/tool", ""),
        ("/usr/bin/tool", "", "/bin/tool", ""),
        ("python", "", "/venv", ""),
        ("python", "", "/data", "executable file not found in"),
        ("serve", "app", "/data", "unable to find user app"),
        ("serve", "app", "/etc/passwd", ""),
    ],
)
def test_missing_command_or_user_is_an_error_unless_a_mount_can_supply_it(
    rootfs: Path, command: str, user: str, mount: str, error: str
) -> None:
    config = ContainerConfig(cmd=[command], user=user, working_dir="/app")
    mounts = (anonymous_volume(mount),)
    record = ContainerRecord(
        id="c",
        name="c",
        created=datetime.now(UTC),
        image="",
        image_id="",
        config=config,
        host=HostConfig(),
        mounts=mounts,
    )
    try:
        check_image_files(rootfs, record)
    except InvalidArgument as failure:
        message = failure.message
    else:
        message = ""
    assert (bool(message), error in message) == (bool(error), True)
