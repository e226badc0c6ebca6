"""Holds the pieces that several tables use."""

from __future__ import annotations

from bench.everyday.checks import Contains
from bench.everyday.table import Step

SLEEP = "--stop-signal KILL busybox sleep 100000"
SLEEPING_SERVICE = "--stop-signal KILL $IMAGE sleep 100000"
PUSH_IMAGE = Step("docker tag busybox $IMAGE; docker push $IMAGE")
# The long heartbeat keeps a node from being marked down on a busy machine.
INIT_SWARM = Step("docker swarm init --advertise-addr $ADDRESS --dispatcher-heartbeat 60s")
_BLOCK_SIZE = 100_000


def sink(size: int) -> tuple[str, Contains]:
    """Return a command that discards its input, and the check that it received `size` bytes. `wc -c` would be the bottleneck."""
    block_size = min(size, _BLOCK_SIZE)
    return f"dd of=/dev/null iflag=fullblock bs={block_size}", Contains(rf"^{size // block_size}\+0 records in")


def repeat(count: int, command: str, first: int = 1) -> str:
    """Return a script that runs a command for each number from `first` to `count`, which replaces `%`."""
    return f"seq {first} {count} | xargs -P 4 -I % {command}"


def prints(command: str, expected: object) -> str:
    """Return a script that succeeds if a command prints the expected text."""
    return f'found=$({command}); echo "found: $found"; test "$found" = "{expected}"'


def wait_until(command: str, expected: object) -> str:
    """Return a script that waits until a command prints the expected text."""
    return f'until test "$({command})" = "{expected}"; do test $SECONDS -lt 120; sleep 0.1; done'


def has_state(container: str, state: str) -> str:
    return prints(f"docker inspect -f '{{{{.State.Status}}}}' {container}", state)


def label(count: int, unit: str) -> str:
    """Return a size for a row's name, such as "1 line" or "500,000 lines"."""
    return f"1 {unit}" if count == 1 else f"{count:,} {unit}s"


def serve_files(directory: str, port: int) -> str:
    """Return a script that serves a directory on the daemon's loopback interface."""
    server = f"busybox httpd -f -p 127.0.0.1:{port} -h /www"
    start = f"docker run -d --network host --stop-signal KILL -v $PWD/{directory}:/www:ro {server}"
    return f"{start}; {wait_until(f'curl -so /dev/null localhost:{port} && echo up', 'up')}"


def running_tasks(count: int) -> str:
    """Return a script that waits until the cluster reports this many running tasks."""
    return wait_until(
        """curl -s --unix-socket $SOCKET localhost/tasks | grep -o '"State": *"running"' | wc -l""", count
    )
