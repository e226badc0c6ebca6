"""Tests that the owner of a loopback connection is found, also on a kernel without sock_diag."""

import errno
import os
import socket
from collections.abc import Iterator

import pytest

from worker.network.kernel.conntrack import TcpEnds
from worker.network.kernel.netlink import NetlinkSocket
from worker.network.kernel.sock_diag import find_connection_owner


def list_nothing(*_: object) -> Iterator[bytes]:
    return iter(())


def fail(*_: object) -> Iterator[bytes]:
    raise OSError(errno.EPROTONOSUPPORT, "Protocol not supported")


@pytest.mark.parametrize("dump", [NetlinkSocket.dump, list_nothing, fail])
@pytest.mark.parametrize("host", ["127.0.0.1", "::ffff:127.0.0.1"])
def test_connection_has_an_owner_until_it_is_closed(monkeypatch: pytest.MonkeyPatch, dump: object, host: str) -> None:
    monkeypatch.setattr(NetlinkSocket, "dump", dump)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        address, port = listener.getsockname()
        with socket.create_connection((host, port)) as client:
            client_port = client.getsockname()[1]
            ends = TcpEnds(address, client_port, address, port)
            assert find_connection_owner(ends) == os.geteuid()
            assert find_connection_owner(TcpEnds("127.0.0.2", client_port, address, port)) is None

        assert find_connection_owner(ends) is None
