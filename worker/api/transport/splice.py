"""Moves bytes between a client's connection and a process's pipes with splice(), so that the daemon does not copy them.

Each direction runs in its own thread, because a container can block any call on its pipes (see worker/runtime/pipes.py). A thread
always uses a plain socket: the client's own or, for TLS and HTTP/2, one end of a socket pair whose other end the event loop serves.
"""

from __future__ import annotations

import asyncio
import fcntl
import os
import select
import socket
import sys
import termios
from collections.abc import Callable, Collection
from contextlib import AsyncExitStack, ExitStack, suppress
from functools import partial
from io import FileIO
from typing import Any

from common.aio.daemon_thread import run_in_daemon_thread
from worker.api.http import STREAM_READ_SIZE, HijackedConnection, frame_header
from worker.runtime.pipes import OutputPipes, open_pipe

# Only busy pipes grow to this size: it counts toward a limit (fs.pipe-user-pages-soft) that root's containers share.
BULK_PIPE_SIZE = 256 << 10
_BULK_THRESHOLD = 32 << 10  # bytes in one transfer
_BACKGROUND_OUTPUT_TIMEOUT = 2.0  # seconds for which background processes can write after an exec's exit, as in Docker
_STOP_TIMEOUT = 1.0  # seconds to wait for a thread, which a container may have blocked


class _RelayThread:
    """Runs one blocking relay. The thread closes `resources` when it ends, or the `with` block does if it never started."""

    def __init__(self) -> None:
        self.resources = ExitStack()
        self._done: asyncio.Future[None] | None = None

    async def __aenter__(self) -> _RelayThread:
        return self

    def start(self, relay: Callable[[FileIO], None]) -> None:
        """Call `relay` with a control pipe, which becomes readable on `notify()` and hangs up when the block is left."""
        control, self._control = open_pipe()
        self.resources.enter_context(control)

        def run() -> None:
            with self.resources:
                relay(control)

        try:
            self._done = asyncio.wrap_future(run_in_daemon_thread(run, "splice"))
        except RuntimeError as error:
            self._control.close()
            raise OSError(str(error)) from None

    def notify(self) -> None:
        if not self._control.closed:
            with suppress(BrokenPipeError):
                self._control.write(b"\0")

    async def join(self) -> None:
        assert self._done is not None
        await asyncio.shield(self._done)

    async def __aexit__(self, *_: object) -> None:
        if self._done is None:
            self.resources.close()
            return
        self._control.close()
        try:
            await asyncio.wait([self._done], timeout=_STOP_TIMEOUT)
        finally:
            if not self._done.cancel():
                self._done.exception()  # `join` has raised it, or it is the result of stopping


async def splice_output(
    client: HijackedConnection,
    pipes: OutputPipes,
    exited: asyncio.Future[Any],
    *,
    outputs: Collection[int],
    multiplexed: bool,
) -> None:
    """Send the streams in `outputs` until they end, or until shortly after the process has `exited`. Closes the pipes.

    A slow client blocks the process. Raises ConnectionError if the client disconnects.
    """
    async with AsyncExitStack() as stack, _RelayThread() as thread:
        thread.resources.callback(pipes.close)
        sink, bridge = _open_plain_socket(client, thread, stack)
        thread.start(_OutputRelay(pipes, sink, outputs, multiplexed).run)
        loop = asyncio.get_running_loop()
        exited.add_done_callback(lambda _: loop.call_later(_BACKGROUND_OUTPUT_TIMEOUT, thread.notify))

        if bridge is not None:
            await _copy_to_client(bridge, client)
        await thread.join()


async def splice_input(client: HijackedConnection, pipe_path_fd: int) -> None:
    """Write the client's input to a pipe until the input ends or the process closes the pipe. Closes `pipe_path_fd`."""
    async with AsyncExitStack() as stack, _RelayThread() as thread:
        thread.resources.callback(os.close, pipe_path_fd)
        source, bridge = _open_plain_socket(client, thread, stack)
        buffered = b""
        if bridge is None:
            buffered = await stack.enter_async_context(client.pause_reading())
        thread.start(partial(_relay_input, buffered, source, pipe_path_fd))

        with suppress(ConnectionError):
            if bridge is not None:
                await _copy_from_client(client, bridge)
            await thread.join()


def _open_plain_socket(
    client: HijackedConnection, thread: _RelayThread, stack: AsyncExitStack
) -> tuple[socket.socket, socket.socket | None]:
    """Return the socket for `thread`, and its other end unless it is the client's own."""
    if (plain := client.duplicate_plain_socket()) is not None:
        return thread.resources.enter_context(plain), None
    plain, bridge = socket.socketpair()
    plain.setblocking(False)
    bridge.setblocking(False)
    return thread.resources.enter_context(plain), stack.enter_context(bridge)


async def _copy_to_client(bridge: socket.socket, client: HijackedConnection) -> None:
    loop = asyncio.get_running_loop()
    while data := await loop.sock_recv(bridge, STREAM_READ_SIZE):
        await client.send(data)
        await asyncio.sleep(0)  # neither call yields while both peers keep up


async def _copy_from_client(client: HijackedConnection, bridge: socket.socket) -> None:
    loop = asyncio.get_running_loop()
    while data := await client.read():
        await loop.sock_sendall(bridge, data)
    bridge.shutdown(socket.SHUT_WR)


def _relay_input(buffered: bytes, source: socket.socket, pipe_path_fd: int, control: FileIO) -> None:
    """Write `buffered` and then the socket's input. A stop takes effect only on a wait, so input that fits is still delivered."""
    with FileIO(os.open(f"/proc/self/fd/{pipe_path_fd}", os.O_WRONLY | os.O_NONBLOCK), "w") as pipe:
        grow = _grow_once(pipe)
        grow(len(buffered))
        _write_all(pipe.fileno(), buffered, control)
        while True:
            try:
                moved = os.splice(source.fileno(), pipe.fileno(), BULK_PIPE_SIZE, flags=os.SPLICE_F_NONBLOCK)
            except BlockingIOError:
                _wait(pipe.fileno(), select.POLLOUT, control)
                _wait(source.fileno(), select.POLLIN, control)
                continue
            except OSError:
                return  # the process has closed its input, or the connection has failed
            if not moved:
                return
            grow(moved)


class _OutputRelay:
    """Moves a process's output to a socket, in one frame for each time that a pipe is readable."""

    def __init__(self, pipes: OutputPipes, sink: socket.socket, outputs: Collection[int], multiplexed: bool) -> None:
        self._pipes = pipes
        self._sink = sink.fileno()
        self._outputs = outputs
        self._multiplexed = multiplexed

    def run(self, control: FileIO) -> None:
        poll = select.poll()
        for file in (*self._pipes.readers.values(), control):
            poll.register(file, select.POLLIN)
        growers = {stream: _grow_once(pipe) for stream, pipe in self._pipes.readers.items()}

        open_streams = set(self._pipes.readers)
        while open_streams:
            events = dict(poll.poll())
            if control.fileno() in events:
                if not control.read(1):
                    raise ConnectionAbortedError("the relay was stopped")
                break
            for stream, pipe in self._pipes.readers.items():
                event = events.get(pipe.fileno(), 0)
                if event & select.POLLIN:
                    growers[stream](self._send_pending(stream, control))
                elif event:
                    poll.unregister(pipe)
                    open_streams.remove(stream)

        # The process has exited, so the pipes hold the rest of its output. Only background processes keep them open.
        for stream in open_streams:
            self._send_pending(stream, control)
        self._pipes.dismiss_drainer()

    def _send_pending(self, stream: int, control: FileIO) -> int:
        """Send the bytes that are in a stream's pipe now, and return their number."""
        pipe = self._pipes.readers[stream].fileno()
        size = _count_pending(pipe)
        if not size:
            return 0
        if stream not in self._outputs:
            os.read(pipe, size)
            return size
        try:
            if self._multiplexed:
                _write_all(self._sink, frame_header(stream, size), control)
            self._splice_all(pipe, size, control)
        except OSError as error:
            raise ConnectionResetError(str(error)) from None
        return size

    def _splice_all(self, pipe: int, size: int, control: FileIO) -> None:
        while size:
            with suppress(BlockingIOError):
                size -= os.splice(pipe, self._sink, size, flags=os.SPLICE_F_NONBLOCK)
            if size:
                if _count_pending(pipe) < size:
                    raise ConnectionAbortedError("the process has read its own output")
                _wait(self._sink, select.POLLOUT, control)


def _write_all(fd: int, data: bytes, control: FileIO) -> None:
    unwritten = memoryview(data)
    while unwritten:
        try:
            unwritten = unwritten[os.write(fd, unwritten) :]
        except BlockingIOError:
            _wait(fd, select.POLLOUT, control)


def _wait(fd: int, event: int, control: FileIO) -> None:
    """Wait until `fd` is ready. Raises ConnectionAbortedError if the relay is stopped while it is not."""
    poll = select.poll()
    poll.register(fd, event)
    poll.register(control, 0)  # a hangup is always reported
    if fd not in dict(poll.poll()):
        raise ConnectionAbortedError("the relay was stopped")


def _count_pending(pipe: int) -> int:
    return int.from_bytes(fcntl.ioctl(pipe, termios.FIONREAD, bytes(4)), sys.byteorder)


def _grow_once(pipe: FileIO) -> Callable[[int], None]:
    """Return a function that takes the size of each transfer, and enlarges the pipe after the first large one."""
    is_grown = False

    def grow(transferred: int) -> None:
        nonlocal is_grown
        if transferred >= _BULK_THRESHOLD and not is_grown:
            is_grown = True
            with suppress(OSError):  # the limit is reached, or the pipe is already larger
                fcntl.fcntl(pipe, fcntl.F_SETPIPE_SZ, BULK_PIPE_SIZE)

    return grow
