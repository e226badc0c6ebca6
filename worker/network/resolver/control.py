"""Implements the resolver's end of the control connection. A new daemon connection replaces the previous one.

    daemon → resolver
      names    network, kind, changed
      begin    the `names` messages up to `commit` replace all records
      commit
      serve    id, zones, upstreams, links, stack, service, and 3 descriptors: UDP, TCP, namespace
      change   id, zones, upstreams, links, stack, service
      stop     id
      ready    id, vips
      sync     number, sums: reply with `synced` once all earlier messages are processed
      end
    resolver → daemon
      hello    version, clients: {id: reachable VIPs}; the first message
      use      id, vips: make the VIPs reachable in the sandbox, then reply with `ready`
      synced   number, sums: checksums, if requested

Without a daemon, the resolver keeps serving and periodically drops the sandboxes that no longer exist.
"""

from __future__ import annotations

import os
import socket
from contextlib import suppress

from worker.network.resolver.frames import PROTOCOL_VERSION, ControlFrameReader, Message, encode_control_frame
from worker.network.resolver.loop import READABLE, WRITABLE, EventLoop
from worker.network.resolver.names import DnsRecordStore
from worker.network.resolver.server import DnsServer, SandboxDnsClient

PRUNE_INTERVAL = 5.0  # seconds between scans for deleted sandboxes while no daemon is connected
IDLE_EXIT_TIMEOUT = 10.0  # exit after this many seconds without a daemon or sandboxes


class DnsControlServer:
    """Accepts daemon connections on `listener` and applies their messages."""

    def __init__(self, loop: EventLoop, listener: socket.socket, namespaces_dir: str) -> None:
        self._loop, self._listener, self._namespaces_dir = loop, listener, namespaces_dir
        self._names = DnsRecordStore()
        self._server = DnsServer(loop, self._names, self._request_vips)
        self._connection: socket.socket | None = None
        self._incoming = ControlFrameReader()
        self._outgoing = b""
        self._idle_seconds = 0.0
        loop.watch(listener.fileno(), self._accept)
        loop.call_later(PRUNE_INTERVAL, self._prune_sandboxes)

    def _accept(self) -> None:
        try:
            connection, _ = self._listener.accept()
        except OSError:
            return
        self._disconnect()
        connection.setblocking(False)
        self._connection, self._idle_seconds = connection, 0.0
        self._loop.watch(connection.fileno(), self._receive)
        clients = {id: [*client.reachable_vips] for id, client in self._server.clients.items()}
        self._send_message({"tell": "hello", "version": PROTOCOL_VERSION, "clients": clients})

    def _disconnect(self) -> None:
        if self._connection is not None:
            self._loop.unwatch(self._connection.fileno())
            self._connection.close()
        self._incoming.close()
        self._connection, self._incoming, self._outgoing = None, ControlFrameReader(), b""

    def _receive(self) -> None:
        assert self._connection is not None
        try:
            connected = self._incoming.read(self._connection)
            for message in self._incoming.messages():
                self._handle_message(message)
        except BlockingIOError:
            return
        except (OSError, ValueError):
            connected = False
        if not connected:
            self._disconnect()

    def _handle_message(self, message: Message) -> None:
        match message["do"]:
            case "names":
                self._update_records(message)
            case "begin":
                self._names.begin_replace()
            case "commit":
                self._names.commit_replace()
                self._server.prune_vips()
            case "serve":
                self._add_sandbox(message)
            case "change":
                if (client := self._server.clients.get(message["id"])) is not None:
                    _configure_client(client, message)
            case "stop":
                self._server.remove_sandbox(message["id"])
            case "ready":
                self._server.mark_vips_reachable(message["id"], message["vips"])
            case "sync":
                sums = self._names.checksums() if message.get("sums") else {}
                self._send_message({"tell": "synced", "number": message["number"], "sums": sums})
            case "end":
                self._loop.stop()

    def _update_records(self, message: Message) -> None:
        self._names.apply_changes(message["network"], message["kind"], message["changed"])
        if message["kind"] == "vips":
            self._server.prune_vips()

    def _add_sandbox(self, message: Message) -> None:
        udp, tcp, namespace = self._incoming.pop_fds(3)
        client = SandboxDnsClient(message["id"], socket.socket(fileno=udp), socket.socket(fileno=tcp), namespace)
        _configure_client(client, message)
        self._server.add_sandbox(client)

    def _request_vips(self, id: str, vips: list[str]) -> bool:
        if self._connection is None:
            return False
        self._send_message({"tell": "use", "id": id, "vips": vips})
        return True

    def _send_message(self, message: Message) -> None:
        self._outgoing += encode_control_frame(message)
        self._flush()

    def _flush(self) -> None:
        if self._connection is None:
            return
        with suppress(BlockingIOError):
            try:
                self._outgoing = self._outgoing[self._connection.send(self._outgoing) :]
            except BrokenPipeError:
                return  # the reader will see EOF
        if self._outgoing:
            self._loop.watch(self._connection.fileno(), self._flush_and_receive, READABLE | WRITABLE)
        else:
            self._loop.watch(self._connection.fileno(), self._receive)

    def _flush_and_receive(self) -> None:
        self._flush()
        if self._connection is not None:
            self._receive()

    def _prune_sandboxes(self) -> None:
        """While no daemon is connected, drop deleted sandboxes and exit after the last one."""
        if self._connection is None:
            for id in [id for id in self._server.clients if not os.path.exists(f"{self._namespaces_dir}/{id}")]:
                self._server.remove_sandbox(id)
            self._idle_seconds = 0.0 if self._server.clients else self._idle_seconds + PRUNE_INTERVAL
            if self._idle_seconds >= IDLE_EXIT_TIMEOUT:
                self._loop.stop()
        self._loop.call_later(PRUNE_INTERVAL, self._prune_sandboxes)


def _configure_client(client: SandboxDnsClient, message: Message) -> None:
    client.configure(message["zones"], message["upstreams"], message["links"])
    client.stack = message["stack"]
    client.service = message.get("service", "")
