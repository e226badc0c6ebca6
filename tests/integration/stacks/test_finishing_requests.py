"""Tests that a release lets an upload finish on the old task, which a WebSocket does not hold."""

import json
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.harness.lab import call_host_api, lab
from tests.harness.wait import until

pytestmark = [pytest.mark.long, pytest.mark.slow]

HANDLER = r"""
read -r method rest
while read -r line && [ ${#line} -gt 1 ]; do :; done
if [ "$method" = POST ]; then
    head -c 2 >/dev/null
    printf 'HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n%s' "$RELEASE"
else
    printf 'HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n'
    printf 'Sec-WebSocket-Accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=\r\n\r\n'
    cat >/dev/null
fi
"""
CLIENT = r"""
import contextlib, http.client, pathlib, socket, sys, time
address, directory = sys.argv[1], pathlib.Path(sys.argv[2])
upload = http.client.HTTPConnection(address, timeout=90)
upload.request("POST", "/", b"a", {"Host": "shop.internal", "Content-Length": "2"})
stream = socket.create_connection((address, 80), timeout=90)
stream.sendall(b"GET / HTTP/1.1\r\nHost: shop.internal\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n"
               b"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n")
assert b" 101 " in stream.recv(4096)
(directory / "connected").touch()
with contextlib.suppress(ConnectionResetError):
    stream.makefile("rb").read()
(directory / "closed").touch()
deadline = time.monotonic() + 90
while not (directory / "finish").exists() and time.monotonic() < deadline:
    time.sleep(0.1)
upload.send(b"b")
print(upload.getresponse().read().decode())
"""


def test_upload_outlasts_a_release_and_a_websocket_does_not(tmp_path: Path) -> None:
    with lab(managers=1, workers=0) as cluster_lab, ThreadPoolExecutor() as pool:
        manager = cluster_lab.managers[0]

        def release(name: str) -> None:
            web = {
                "image": "busybox",
                "pull_policy": "never",
                "command": ["nc", "-ll", "-p", "80", "-e", "sh", "-c", HANDLER.replace("$", "$$")],
                "environment": {"RELEASE": name},
                "stop_grace_period": "1s",
                "x-shoal": {"web": "http://shop.internal:80"},
            }
            (tmp_path / "compose.yaml").write_text(json.dumps({"name": "shop", "services": {"web": web}}))
            manager.shoal("up", "--wait", "-f", str(tmp_path / "compose.yaml"))

        def old_task_status() -> str:
            (old,) = (task for task in call_host_api(manager, "/tasks") if task["DesiredState"] == "shutdown")
            return old["Status"].get("Err", "")

        release("v1")
        response = pool.submit(cluster_lab.outside, sys.executable, "-c", CLIENT, manager.ip, str(tmp_path))
        until(lambda: (tmp_path / "connected").exists() or response.done(), "the client has connected")
        assert not response.done(), response.result()

        release("v2")
        until((tmp_path / "closed").exists, "the WebSocket is closed")
        until(lambda: old_task_status() == "finishing its requests", "the old task has outlasted its grace period")

        (tmp_path / "finish").touch()
        assert response.result().strip() == "v1"
        until(lambda: old_task_status().startswith("killed"), "the old task, which ignores its signal, is killed")
