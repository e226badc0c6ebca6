"""Provides a site that fails on demand while its task stays healthy, and a visitor who requests its front page."""

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from tests.harness.daemon import Daemon

BREAK_FILE = "/broken"  # in the container
_SCRIPT = f"""mkdir -p /www/cgi-bin
cat >/www/cgi-bin/index.cgi <<'END'
#!/bin/sh
[ -e {BREAK_FILE} ] && status='500 Error' || status='200 OK'
printf 'Status: %s\\r\\nContent-Length: 0\\r\\n\\r\\n' "$$status"
END
chmod +x /www/cgi-bin/index.cgi
[ "$$PASSWORD" = right ] || touch {BREAK_FILE}
exec httpd -f -p 80 -h /www
"""


def failing_site_project(image: str) -> dict[str, Any]:
    """Return the project "shop". It responds with 500 if the variable PASSWORD is wrong, or while BREAK_FILE exists."""
    web = {
        "image": image,
        "command": ["sh", "-c", _SCRIPT],
        "environment": {"PASSWORD": "${PASSWORD:-right}"},
        "stop_signal": "SIGKILL",
        "x-shoal": {"web": "shop.internal:80"},
    }
    return {"name": "shop", "services": {"web": web}}


@contextmanager
def visit_front_page(daemon: Daemon) -> Iterator[None]:
    """Send 5 requests per second."""
    curl = ("curl", "-sk", "--rate", "5/s", "--connect-to", "::127.0.0.1:", "https://shop.internal/?[1-100000]")
    with subprocess.Popen(daemon.inside(*curl), stdout=subprocess.DEVNULL) as visitor:
        try:
            yield
        finally:
            visitor.kill()
