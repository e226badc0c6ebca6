"""Closes the sending direction of a TLS connection, which the `ssl` module cannot do directly.

The daemon expects a close_notify alert, as Docker's client sends. `SSLSocket.shutdown` sends none and stops decrypting.
`SSLSocket.unwrap` sends one, but then reads the peer's and fails if output arrives first.
"""

from __future__ import annotations

import os
import socket
import ssl
import sys
from contextlib import suppress
from typing import Any

from cli.api.errors import ConnectError

_MAX_ALERT_SIZE = 4096  # bytes


def encrypt_close_notify(sock: Any) -> bytes:
    """Return the close_notify record of a non-blocking SSLSocket, for the caller to send as it is. The socket stays readable.

    During `unwrap`, the socket's descriptor refers to a local socket pair, which captures the record and has nothing to read.
    Windows cannot replace a socket's descriptor, so there the record is sent immediately and the result is empty.
    """
    if sys.platform == "win32":
        _send_close_notify(sock)
        return b""
    near, far = socket.socketpair()
    with near, far, socket.socket(fileno=os.dup(sock.fileno())) as original:
        near.setblocking(False)
        far.setblocking(False)
        os.dup2(near.fileno(), sock.fileno(), inheritable=False)
        try:
            with suppress(ssl.SSLWantReadError):
                sock.unwrap()
        finally:
            os.dup2(original.fileno(), sock.fileno(), inheritable=False)
        return far.recv(_MAX_ALERT_SIZE)


def _send_close_notify(sock: ssl.SSLSocket) -> None:
    try:
        sock.unwrap()
    except ssl.SSLWantReadError:
        pass
    except ssl.SSLError:
        raise ConnectError(
            "cannot end the input of a busy TLS connection on Windows: connect with an ssh:// address instead"
        ) from None
