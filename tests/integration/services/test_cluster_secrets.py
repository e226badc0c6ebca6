"""Checks that secrets and configs exist only on the nodes whose tasks need them, and only for as long as needed."""

import base64

from tests.harness.cluster import LONG_HEARTBEAT_FLAGS, DaemonCluster, daemon_cluster
from tests.harness.daemon import Daemon
from tests.harness.file_search import files_containing
from tests.harness.machine import mounts_below
from tests.harness.services import Services
from tests.harness.wait import until

SECRET = "a-marker-that-nobody-else-writes-4711"
CONFIG = "another-marker-for-a-config-0815"


def _files_with_marker(shoald: Daemon, marker: str, *, also_memory: bool = False) -> list[str]:
    """Return the daemon's files, including logs, that contain the marker in plain text or base64.

    Separate tmpfs mounts are searched only with `also_memory`.
    """
    needles = [marker.encode(), *(base64.b64encode(b"x" * n + marker.encode())[8:-8] for n in range(3))]
    memory = [] if also_memory else mounts_below([shoald.directory])
    return [str(path) for path in files_containing(shoald.directory, *needles, without=("netns", *memory))]


def test_secrets_reach_only_their_tasks_and_never_the_disk() -> None:
    with daemon_cluster(3, 2, *LONG_HEARTBEAT_FLAGS) as cluster:
        cluster.load()
        services, user = Services(cluster[0]), cluster[3]
        with services.client("events") as events:
            cluster[1].docker("secret", "create", "key", "-", stdin=SECRET)
            cluster[1].docker("config", "create", "conf", "-", stdin=CONFIG)
            constraint = ("--constraint", f"node.id=={cluster.node_id(user)}")
            services.create("user", "--secret", "key", "--config", "conf", "--replicas", "2", *constraint)
            tasks = services.until_running("user", 2)
            _check_mounted_in_container(user, tasks[0]["Status"]["ContainerStatus"]["ContainerID"])
            _check_not_leaked(cluster, services)
            user.kill()
            user.start()  # secrets are resent by the manager, not read from disk
            cluster.until_nodes(cluster[0], 5, managers=3)
            assert {task["ID"] for task in services.until_running("user", 2)} == {task["ID"] for task in tasks}
            _check_not_leaked(cluster, services)
            services.remove("user")
            until(lambda: not user.call_api("/containers/json", all="1"), "the tasks' containers are removed")
            assert _files_with_marker(user, SECRET, also_memory=True) == []
            assert SECRET not in events()
        cluster[0].docker("secret", "rm", "key")
        cluster[0].docker("config", "rm", "conf")
        services.close()


def _check_mounted_in_container(user: Daemon, container: str) -> None:
    assert user.docker("exec", container, "cat", "/run/secrets/key") == SECRET
    assert user.docker("exec", container, "cat", "/conf") == CONFIG
    mounts = user.docker("exec", container, "cat", "/proc/mounts").splitlines()
    kinds = {line.split()[1]: line.split()[2] for line in mounts}
    assert kinds["/run/secrets/key"] == "tmpfs"
    assert kinds["/conf"] == "tmpfs"


def _check_not_leaked(cluster: DaemonCluster, services: Services) -> None:
    for shoald in cluster.daemons:
        assert _files_with_marker(shoald, SECRET) == []
        if shoald is not cluster[3]:
            assert _files_with_marker(shoald, SECRET, also_memory=True) == []
            assert _files_with_marker(shoald, CONFIG, also_memory=True) == []
    outputs = [cluster[2].docker("secret", "inspect", "key"), cluster[2].docker("service", "inspect", "user")]
    outputs += [cluster[3].docker("inspect", id) for id in cluster[3].docker("ps", "-q").split()]
    outputs += [cluster[0].docker("inspect", task["ID"]) for task in services.tasks("user")]
    for text in outputs:
        assert SECRET not in text
        assert base64.b64encode(SECRET.encode()).decode() not in text
