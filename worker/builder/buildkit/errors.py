"""Converts errors to gRPC statuses for BuildKit clients, with the relevant Dockerfile lines in the details."""

from __future__ import annotations

import base64
import json
import re

from common.errors import ShoalError
from worker.builder.buildkit.grpc import UNKNOWN, GrpcStatusError
from worker.builder.buildkit.messages import Any, RpcStatus, SourceInfo
from worker.builder.buildkit.protobuf import encode_protobuf

_SOURCE_TYPE_URL = "github.com/moby/buildkit/errdefs.Source+json"
_LINE_PATTERN = re.compile(r"parse error on line (\d+)")


class DockerfileStatusError(GrpcStatusError):
    """A build error with a Dockerfile location, which clients display as an excerpt."""

    def __init__(self, error: ShoalError, source: SourceInfo, line: int) -> None:
        position = {"line": line}
        info = {"filename": source.filename, "data": base64.b64encode(source.data).decode()}
        detail = json.dumps({"info": info, "ranges": [{"start": position, "end": position}]}).encode()
        status = RpcStatus(code=UNKNOWN, message=error.message, details=(Any(type_url=_SOURCE_TYPE_URL, value=detail),))
        super().__init__(UNKNOWN, error.message, encode_protobuf(status))


def to_grpc_error(error: ShoalError) -> GrpcStatusError:
    """Convert to status Unknown. For any other code, clients prefix the message with the code's name."""
    return GrpcStatusError(UNKNOWN, error.message)


def line_number_of_parse_error(error: ShoalError) -> int:
    """Return the line number in a parse error's message, or 0."""
    match = _LINE_PATTERN.search(error.message)
    return int(match[1]) if match else 0
