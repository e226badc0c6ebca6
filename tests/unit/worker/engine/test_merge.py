import pytest

from common.model.container import ContainerConfig
from common.model.shared import HealthConfig
from worker.engine.spec.merge import build_environment, merge_image_config

IMAGE = ContainerConfig(
    cmd=["serve"], entrypoint=["/entry"], env=["A=image", "B=image"], labels={"a": "image", "b": "image"},
    exposed_ports={"80/tcp": {}}, volumes={"/data": {}}, working_dir="/work", user="app", stop_signal="SIGQUIT",
    healthcheck=HealthConfig(test=["CMD", "check"], interval=5, retries=4),
)  # fmt: skip


@pytest.mark.parametrize(
    ("user", "entrypoint", "cmd"),
    [
        (ContainerConfig(), ["/entry"], ["serve"]),
        (ContainerConfig(cmd=["other"]), ["/entry"], ["other"]),
        (ContainerConfig(entrypoint=["/mine"]), ["/mine"], None),
        (ContainerConfig(entrypoint=["/mine"], cmd=["x"]), ["/mine"], ["x"]),
        (ContainerConfig(entrypoint=[""], cmd=["x"]), None, ["x"]),
    ],
)
def test_entrypoint_and_cmd_precedence(
    user: ContainerConfig, entrypoint: list[str] | None, cmd: list[str] | None
) -> None:
    merged = merge_image_config(user, IMAGE)
    assert (merged.entrypoint, merged.cmd) == (entrypoint, cmd)


def test_user_config_overrides_image_defaults() -> None:
    merged = merge_image_config(
        ContainerConfig(env=["A=mine"], labels={"a": "mine"}, exposed_ports={"90/udp": {}}), IMAGE
    )
    assert merged.env == ["A=mine", "B=image"]
    assert merged.labels == {"a": "mine", "b": "image"}
    assert set(merged.exposed_ports) == {"80/tcp", "90/udp"}
    assert (merged.working_dir, merged.user, merged.stop_signal) == ("/work", "app", "SIGQUIT")
    assert merged.volumes == {"/data": {}}


def test_health_check_inherits_unset_fields_from_image() -> None:
    merged = merge_image_config(ContainerConfig(healthcheck=HealthConfig(interval=9)), IMAGE).healthcheck
    assert merged == HealthConfig(test=["CMD", "check"], interval=9, retries=4)
    disabled = HealthConfig(test=["NONE"])
    assert merge_image_config(ContainerConfig(healthcheck=disabled), IMAGE).healthcheck == disabled


def test_environment_lists_docker_defaults_first() -> None:
    config = ContainerConfig(tty=True, env=["PATH=/bin", "X=a=b", "TERM"])
    assert build_environment(config, "me", "/home/me") == ["PATH=/bin", "HOSTNAME=me", "X=a=b", "HOME=/home/me"]


@pytest.mark.parametrize(("env", "home"), [(["HOME=/data"], "/data"), (["HOME="], "/"), (["HOME"], "/"), ([], "/")])
def test_home_variable_defaults_to_the_user_directory(env: list[str], home: str) -> None:
    assert f"HOME={home}" in build_environment(ContainerConfig(env=env), "me", "/")
