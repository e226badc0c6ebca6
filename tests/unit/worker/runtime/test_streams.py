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
