"""Defines the launcher's messages on a manager's standard input: one line at startup, then one for each identity update.

End of input means that the launcher has exited, so the manager exits too.
"""

from __future__ import annotations

import msgspec

from common.identity.identity import Identity


class ManagerStart(msgspec.Struct, frozen=True):
    """Holds the identity, including its keys. `force_new` starts a single-member cluster after a permanent loss of quorum."""

    identity: Identity
    force_new: bool = False


def encode(start: ManagerStart) -> bytes:
    return msgspec.json.encode(start) + b"\n"


def encode_update(identity: Identity) -> bytes:
    return encode(ManagerStart(identity))


decode = msgspec.json.Decoder(ManagerStart).decode
