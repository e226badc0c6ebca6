"""Tests the TCP user timeout on a worker's connection to its manager, using real sockets."""

import socket

from worker.agent.connection import _set_tcp_user_timeout


def tcp_user_timeout(sock: socket.socket) -> int:
    return sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT)


def test_tcp_user_timeout_is_set_only_if_another_manager_exists() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server, socket.create_connection(server.getsockname()) as sock:
        _set_tcp_user_timeout(sock, limited=True)
        assert 200 <= tcp_user_timeout(sock) < 1000
        _set_tcp_user_timeout(sock, limited=False)
        assert tcp_user_timeout(sock) == 0


def test_tcp_user_timeout_is_skipped_for_unix_sockets() -> None:
    sock, peer = socket.socketpair()
    with sock, peer:
        _set_tcp_user_timeout(sock, limited=True)
