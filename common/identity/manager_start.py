"""Defines what the launcher writes to a manager's standard input: one line at startup, then one per identity update.

End of input means that the launcher has exited, so the manager exits too.
"""

from __future__ import annotations

import msgspec

from common.identity.identity import NodeIdentity

DAEMON_TOKEN_HEADER = "Shoal-Daemon-Token"  # on each response of a manager's TLS port


class ManagerStartParams(msgspec.Struct, frozen=True):
    """Holds the identity, including its keys. `force_new` starts a single-member cluster after a permanent loss of quorum.

    `daemon_token` is a random ID of the daemon process, and no secret. The daemon recognizes its own manager by it.
    """

    identity: NodeIdentity
    force_new: bool = False
    daemon_token: str = ""


def encode_manager_start(start: ManagerStartParams) -> bytes:
    return msgspec.json.encode(start) + b"\n"


def encode_identity_update(identity: NodeIdentity) -> bytes:
    return encode_manager_start(ManagerStartParams(identity))


decode = msgspec.json.Decoder(ManagerStartParams).decode
