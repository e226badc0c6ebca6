"""Defines the messages of a client's session services: files (fsutil), credentials, secrets, uploads and SSH agents."""

from __future__ import annotations

from typing import Annotated

from worker.builder.buildkit.protobuf import ProtobufMessage

STAT, REQUEST, DATA, FINISH, FAILURE = range(5)  # values of Packet.type


class Stat(ProtobufMessage, frozen=True, kw_only=True):
    """File metadata. `mode` is Go's os.FileMode and `mod_time` is in nanoseconds. A regular file with `linkname` is a hard link."""

    path: Annotated[str, 1] = ""
    mode: Annotated[int, 2] = 0
    uid: Annotated[int, 3] = 0
    gid: Annotated[int, 4] = 0
    size: Annotated[int, 5] = 0
    mod_time: Annotated[int, 6] = 0
    linkname: Annotated[str, 7] = ""
    devmajor: Annotated[int, 8] = 0
    devminor: Annotated[int, 9] = 0
    xattrs: Annotated[dict[str, bytes], 10] = {}


class Packet(ProtobufMessage, frozen=True, kw_only=True):
    type: Annotated[int, 1] = STAT
    stat: Annotated[Stat | None, 2] = None
    id: Annotated[int, 3] = 0
    data: Annotated[bytes, 4] = b""


class Bytes(ProtobufMessage, frozen=True, kw_only=True):
    data: Annotated[bytes, 1] = b""


class CredentialsRequest(ProtobufMessage, frozen=True, kw_only=True):
    host: Annotated[str, 1] = ""


class CredentialsResponse(ProtobufMessage, frozen=True, kw_only=True):
    username: Annotated[str, 1] = ""
    secret: Annotated[str, 2] = ""


class SecretRequest(ProtobufMessage, frozen=True, kw_only=True):
    id: Annotated[str, 1] = ""


class SecretResponse(ProtobufMessage, frozen=True, kw_only=True):
    data: Annotated[bytes, 1] = b""


class CheckAgentRequest(ProtobufMessage, frozen=True, kw_only=True):
    id: Annotated[str, 1] = ""


class CheckAgentResponse(ProtobufMessage, frozen=True, kw_only=True):
    pass
