"""Tests a daemon that runs in a user namespace, where trusted xattrs and, on some kernels, packet rewriting are forbidden."""

import sys

from tests.harness.daemon import daemon
from tests.harness.images import busybox_archive

# Only a process outside a user namespace can map a range of IDs, so a child does it. `unshare` would need newuidmap.
ENTER_USER_NAMESPACE = """
import ctypes, os, sys
reader, writer = os.pipe()
if os.fork() == 0:
    os.read(reader, 1)
    for name in ("uid_map", "gid_map"):
        with open(f"/proc/{os.getppid()}/{name}", "w") as file:
            file.write("0 0 65536")
    os._exit(0)
CLONE_NEWUSER = 0x10000000
assert ctypes.CDLL(None).unshare(CLONE_NEWUSER) == 0
os.write(writer, b"x")
os.wait()
os.execvp("unshare", ["unshare", "--net", "--mount", "sh", "-c", 'ip link set lo up && exec "$@"', "sh", *sys.argv[1:]])
"""


def test_daemon_runs_and_commits_containers_in_a_user_namespace() -> None:
    with daemon(start=False, new=True) as shoald:
        shoald.start(through=(sys.executable, "-c", ENTER_USER_NAMESPACE))
        shoald.docker("load", "--input", str(busybox_archive()))
        for base, image, script in (
            ("busybox", "filled", "mkdir /data && touch /data/old"),
            ("filled", "replaced", "rm -r /data && mkdir /data && touch /data/new"),
        ):
            shoald.docker("run", "--pull", "never", "--name", image, base, "sh", "-c", script)
            shoald.docker("commit", image, image)
        assert shoald.docker("run", "--pull", "never", "--rm", "replaced", "ls", "/data") == "new\n"
