"""Tests stream demultiplexing, detach keys, boolean flags with values, and copying between attached streams."""

import os
import socket
import threading

import pytest

from cli.api.address import Endpoint
from cli.api.connection import DaemonConnection
from cli.api.errors import CliError
from cli.show.log_details import parse_log_details
from cli.terminal.attached import DetachKeyDetector, parse_detach_keys
from cli.terminal.frames import StdioFrameDecoder
from cli.terminal.pump import AttachStreamPump
from tests.unit.cli.fake import frame

STREAM = frame(1, b"out") + frame(2, b"error") + frame(1, b"")


@pytest.mark.parametrize("size", [1, 2, 7, 100])
def test_frames_are_reassembled_from_any_chunk_size(size: int) -> None:
    decoder = StdioFrameDecoder()
    output = {1: b"", 2: b""}
    for start in range(0, len(STREAM), size):
        for stream, payload in decoder.feed(STREAM[start : start + size]):
            output[stream] += payload
    assert output == {1: b"out", 2: b"error"}


def test_non_multiplexed_stream_is_rejected() -> None:
    with pytest.raises(CliError, match="not multiplexed"):
        list(StdioFrameDecoder().feed(b"plain text"))


def test_detach_keys() -> None:
    assert parse_detach_keys("ctrl-p,ctrl-q") == b"\x10\x11"
    assert parse_detach_keys("a,ctrl-@,ctrl-[") == b"a\0\x1b"
    for bad in ("", "ctrl-", "ctrl-1", "ab", "a,,b"):
        with pytest.raises(ValueError, match="invalid detach keys"):
            parse_detach_keys(bad)
    detector = DetachKeyDetector(b"\x10\x11")
    detector.feed(b"x\x10")
    assert not detector.matched
    detector.feed(b"\x11")
    assert detector.matched
    detector.feed(b"y")
    assert not detector.matched


def test_attached_streams_are_copied_in_both_directions(capfd: pytest.CaptureFixture[str]) -> None:
    ours, theirs = socket.socketpair()
    read, write = os.pipe()
    received: list[bytes] = []

    def daemon() -> None:
        while data := theirs.recv(65536):
            received.append(data)
        theirs.sendall(frame(1, b"got all") + frame(2, b"bye"))
        theirs.close()

    thread = threading.Thread(target=daemon)
    thread.start()
    feeder = threading.Thread(target=lambda: (os.write(write, b"x" * 200_000), os.close(write)))
    feeder.start()
    AttachStreamPump(DaemonConnection(ours, Endpoint("unix:///x", path="/x")), stdin=read, multiplexed=True).run()
    feeder.join()
    thread.join()
    os.close(read)
    assert len(b"".join(received)) == 200_000
    assert capfd.readouterr() == ("got all", "bye")


def test_service_log_details_are_url_decoded() -> None:
    assert parse_log_details("a=1,b=x%2Cy%3Dz,c=") == {"a": "1", "b": "x,y=z", "c": ""}
