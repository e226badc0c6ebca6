"""Tests canary updates with real clients and containers."""

from tests.harness.services import Services

APPROVAL_PROMPT = "1 of 3 tasks has the new version; the rest are waiting for approval: shoal service approve web"


def versions(services: Services) -> list[str]:
    """Return the environment of each running task."""
    return sorted(" ".join(services.environment(task)) for task in services.running("web"))


def test_canary_update_waits_for_approval(services: Services) -> None:
    """Docker clients preserve the canary setting, show the prompt and can scale. The wait survives a daemon crash."""
    daemon = services.daemon
    services.create(
        "web", "--replicas", "3", "--env", "V=1", "--update-monitor", "100ms", "--rollback-monitor", "100ms"
    )
    services.until_running("web", 3)
    result = daemon.shoal("service", "update", "--update-canary", "1", "--env-add", "V=2", "web")
    assert (result.returncode, APPROVAL_PROMPT in result.stdout) == (0, True), result
    assert versions(services) == ["V=1", "V=1", "V=2"]

    daemon.kill()
    daemon.start()
    result = daemon.docker_result("service", "update", "--env-rm", "V", "--env-add", "V=3", "web")
    assert (result.returncode, f"service update paused: {APPROVAL_PROMPT}" in result.stderr) == (1, True), result
    assert versions(services) == ["V=1", "V=1", "V=3"]
    daemon.docker("service", "scale", "--detach", "web=4")
    services.until_running("web", 4)
    assert versions(services) == ["V=1", "V=1", "V=1", "V=3"]

    result = daemon.shoal("service", "approve", "web")
    assert (result.returncode, "converged" in result.stdout) == (0, True), result
    assert versions(services) == ["V=3"] * 4


def test_unapproved_canary_can_be_rolled_back(services: Services) -> None:
    services.create(
        "web", "--replicas", "3", "--env", "V=1", "--update-monitor", "100ms", "--rollback-monitor", "100ms"
    )
    services.until_running("web", 3)
    services.daemon.shoal("service", "update", "--update-canary", "1", "--env-add", "V=2", "web")
    services.daemon.docker("service", "rollback", "--detach", "web")
    services.until_update("web", "rollback_completed")
    assert versions(services) == ["V=1"] * 3


def test_canary_is_promoted_automatically_after_delay(services: Services) -> None:
    services.create("web", "--replicas", "3", "--env", "V=1", "--update-monitor", "100ms")
    services.until_running("web", 3)
    result = services.daemon.shoal(
        "service", "update", "--update-canary", "1", "--update-promote-after", "2s", "--env-add", "V=2", "web"
    )
    assert (result.returncode, "the rest will be updated at" in result.stdout) == (0, True), result
    assert versions(services) == ["V=2"] * 3
