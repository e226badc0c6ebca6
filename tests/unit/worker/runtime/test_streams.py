import socket

from worker.runtime.streams import ConmonAttachSocket


async def test_output_is_readable_after_the_monitor_exits_with_unread_input() -> None:
    ours, monitor = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    ours.setblocking(False)
    streams = ConmonAttachSocket(ours)
    await streams.write(b"typed")
    monitor.send(b"\x02said")
    monitor.close()
    assert await streams.read() == (1, b"said")
    assert await streams.read() is None
    streams.close()


class EarlyEofSocket(socket.socket):
    """Reports the end once while packets are queued, as Linux can if the peer exits during a read."""

    has_reported_eof = False

    def recv(self, size: int) -> bytes:
        if self.has_reported_eof:
            return super().recv(size)
        self.has_reported_eof = True
        return b""


async def test_output_that_arrives_together_with_the_end_is_not_lost() -> None:
    ours, monitor = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    with monitor:
        monitor.send(b"\x02last rows")

    with EarlyEofSocket(fileno=ours.detach()) as connection:
        connection.setblocking(False)
        streams = ConmonAttachSocket(connection)
        assert await streams.read() == (1, b"last rows")
        assert await streams.read() is None


async def test_consecutive_packets_of_one_stream_are_read_together() -> None:
    ours, monitor = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    with ours:
        with monitor:
            for packet in (b"\x02a", b"\x02b", b"\x03c", b"\x02d"):
                monitor.send(packet)
        ours.setblocking(False)
        streams = ConmonAttachSocket(ours)
        assert [await streams.read() for _ in range(4)] == [(1, b"ab"), (2, b"c"), (1, b"d"), None]
