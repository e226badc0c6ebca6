"""Tests the removal of a volume that only the exited container of a replaced task mounts."""

from tests.harness.services import Services
from tests.harness.wait import until


def write_and_drop_mount(services: Services, volume: str) -> str:
    """Return the ID of the replaced task's container."""
    services.create("web", "--mount", f"src={volume},dst=/state")
    [task] = services.until_running("web", 1)
    services.exec(task, "touch", "/state/old")

    services.update("web", "--mount-rm", "/state")
    wait_for_replacement(services, task)
    return task["Status"]["ContainerStatus"]["ContainerID"]


def wait_for_replacement(services: Services, replaced: dict) -> dict:
    [replacement] = services.until_running("web", 1, lambda task: task["ID"] != replaced["ID"])
    return replacement


def request_deletion(services: Services, volume: str) -> None:
    def is_listed() -> bool:
        return volume in services.daemon.shoal("volume", "ls", "--cluster").stdout.split()

    until(is_listed, "the node has reported the volume")
    result = services.daemon.shoal("volume", "rm", "--cluster", volume)
    assert result.returncode == 0, result.stderr


def wait_for_earlier_deletions(services: Services) -> None:
    """A node attempts all requests together, so it has attempted the earlier ones by the end of a new one."""
    services.daemon.docker("volume", "create", "later")
    request_deletion(services, "later")
    until(lambda: "later" not in list_volumes(services), "the later request is complete")


def list_volumes(services: Services) -> list[str]:
    return services.daemon.docker("volume", "ls", "--quiet").split()


def test_volume_is_deleted_once_the_replaced_container_is_removed(services: Services) -> None:
    container = write_and_drop_mount(services, "deleted")

    refusal = services.daemon.shoal("volume", "rm", "deleted")
    assert refusal.returncode == 1
    assert container in refusal.stderr

    request_deletion(services, "deleted")
    wait_for_earlier_deletions(services)
    assert "deleted" in list_volumes(services)
    assert "removal pending" in services.daemon.shoal("volume", "ls", "--cluster").stdout

    assert services.daemon.shoal("rm", container).returncode == 0
    until(lambda: "deleted" not in list_volumes(services), "the volume is deleted")


def test_mounting_the_volume_again_cancels_its_deletion(services: Services) -> None:
    write_and_drop_mount(services, "kept")
    [task] = services.running("web")
    request_deletion(services, "kept")

    services.update("web", "--mount-add", "src=kept,dst=/state")
    replacement = wait_for_replacement(services, task)
    assert services.exec(replacement, "ls", "/state") == "old\n"

    services.remove("web")
    wait_for_earlier_deletions(services)
    assert "kept" in list_volumes(services)
    services.daemon.docker("volume", "rm", "kept")
