"""Tests refreshing expiring registry tokens with Amazon's ECR credential helper."""

from pathlib import Path

import pytest

from examples.lab.host import Host
from examples.lab.layout import LabError
from tests.harness.ecr import AWS_ENVIRONMENT, KEY, REGISTRY, SECRET, ecr
from tests.harness.lab import call_host_api, lab
from tests.harness.services import SLEEP

IMAGE = f"{REGISTRY}/app:1"


def credential_errors(manager: Host) -> list[str]:
    return [credentials["Trouble"] for credentials in call_host_api(manager, "/shoal/v1/cluster/accounts")]


@pytest.mark.slow
def test_tasks_start_after_expired_token_is_refreshed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with lab(1, 1) as cluster_lab, ecr(cluster_lab, tmp_path / "ca") as amazon:
        manager, worker = cluster_lab.hosts
        monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path / "mine"))
        worker.docker("tag", "busybox", IMAGE)
        worker.docker("login", "-u", "AWS", "--password-stdin", REGISTRY, stdin=amazon.token)
        worker.docker("push", IMAGE)
        worker.docker("rmi", IMAGE, "busybox")
        monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path / "nobodys"))

        login = (
            "registry",
            "login",
            "--helper",
            "ecr-login",
            *(f"-e{name}={text}" for name, text in AWS_ENVIRONMENT.items()),
        )
        amazon.keys.clear()
        with pytest.raises(LabError, match=r"docker-credential-ecr-login failed: .*The security token is invalid"):
            manager.shoal(*login, REGISTRY)
        amazon.keys.add(KEY)
        manager.shoal(*login, REGISTRY)
        cluster_lab.cluster.until(lambda: amazon.issued_count == 2, "the leader has refreshed the new credentials once")

        amazon.expire()
        create = ("service", "create", "-d", "--no-resolve-image", "--constraint", "node.role==worker")
        manager.docker(*create, "--name", "app", IMAGE, *SLEEP)
        cluster_lab.cluster.until(
            lambda: any("denied" in task.error for task in cluster_lab.cluster.tasks("app")),
            "the pull with the expired token is denied",
        )
        manager.kill_daemon("manager")  # a new leader runs the helper immediately, not after 10 minutes
        try:
            cluster_lab.cluster.until_running("app", 1)
        except LabError as error:
            error.add_note(f"credential errors: {credential_errors(manager)}; last log lines:\n{manager.tail()}")
            raise
        assert credential_errors(manager) == [""]
        for host in cluster_lab.hosts:
            assert not [text for text in (SECRET, amazon.token) if text in host.log.read_text()]
