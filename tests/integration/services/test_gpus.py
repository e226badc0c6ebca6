"""Tests GPU services on a node whose CDI spec presents character devices as GPUs."""

import json
from pathlib import Path

from tests.harness.daemon import daemon
from tests.harness.images import busybox_archive
from tests.harness.wait import until

COMPOSE = """
name: models
x-task: &task
  image: busybox
  pull_policy: never
  stop_signal: KILL
  command: sh -c 'echo /dev/gpu* $$DOCKER_RESOURCE_GPU; exec sleep 100000'
services:
  shared:
    <<: *task
    deploy: {replicas: 2, resources: {reservations: {devices: [{count: 1, capabilities: [gpu]}]}}}
  visible:
    <<: *task
    runtime: nvidia
    environment: {NVIDIA_VISIBLE_DEVICES: "1"}
  exclusive:
    <<: *task
    deploy: {resources: {reservations: {generic_resources: [discrete_resource_spec: {kind: gpu, value: 1}]}}}
"""


def test_each_task_gets_the_gpu_that_the_scheduler_chose(tmp_path: Path) -> None:
    def gpu(name: str) -> dict:
        return {"name": name, "containerEdits": {"deviceNodes": [{"path": f"/dev/gpu{name}", "hostPath": "/dev/zero"}]}}

    (specs := tmp_path / "cdi").mkdir()
    (compose := tmp_path / "compose.yaml").write_text(COMPOSE)
    with daemon("--cdi-spec-dirs", str(specs), "--node-generic-resources", "gpu=nvidia.com/gpu=spare") as host:
        host.docker("load", "-i", str(busybox_archive()))
        assert host.call_api("/info")["GenericResources"] == [
            {"NamedResourceSpec": {"Kind": "gpu", "Value": "nvidia.com/gpu=spare"}}
        ]

        def plan() -> str:
            result = host.shoal("plan", "-f", str(compose))
            return result.stdout + result.stderr

        until(lambda: "no node has a CDI spec for any GPU" in plan(), "the plan warns about the missing GPU")
        assert "no node has the runtime 'nvidia'" in plan()
        (specs / "gpus.json").write_text(
            json.dumps({"kind": "nvidia.com/gpu", "devices": [*map(gpu, ("0", "1", "spare"))]})
        )
        result = host.shoal("up", "-f", str(compose), "--wait")
        assert result.returncode == 0, result.stderr

        def output(service: str) -> list[str]:
            return sorted(host.docker("service", "logs", "--raw", f"models_{service}").splitlines())

        until(
            lambda: len(output("shared") + output("exclusive") + output("visible")) == 4,
            "every task has logged its devices",
        )
        assert output("shared") == ["/dev/gpu0 nvidia.com/gpu=0", "/dev/gpu1 nvidia.com/gpu=1"]
        assert output("visible") == ["/dev/gpu1"]
        assert output("exclusive") == ["/dev/gpuspare nvidia.com/gpu=spare"]
        assert "nvidia.com/gpu=0, nvidia.com/gpu=1" in host.shoal("node", "inspect", "--pretty", "self").stdout
