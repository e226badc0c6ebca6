"""Errors as BuildKit's clients read them: gRPC statuses whose details show the Dockerfile's lines that they are about."""

from __future__ import annotations

import base64
import json
import re

from common.errors import ShoalError
from worker.buildkit.grpc import UNKNOWN, GrpcStatusError
from worker.buildkit.messages import Any, RpcStatus, SourceInfo
from worker.buildkit.protobuf import encode

_SOURCE_TYPE_URL = "github.com/moby/buildkit/errdefs.Source+json"
_LINE_PATTERN = re.compile(r"parse error on line (\d+)")


class DockerfileStatusError(GrpcStatusError):
    """An error of a build, with the excerpt of the Dockerfile that clients show below it."""

    def __init__(self, error: ShoalError, source: SourceInfo, line: int) -> None:
        place = {"line": line}
        info = {"filename": source.filename, "data": base64.b64encode(source.data).decode()}
        detail = json.dumps({"info": info, "ranges": [{"start": place, "end": place}]}).encode()
        status = RpcStatus(code=UNKNOWN, message=error.message, details=(Any(type_url=_SOURCE_TYPE_URL, value=detail),))
        super().__init__(UNKNOWN, error.message, encode(status))


def to_grpc_error(error: ShoalError) -> GrpcStatusError:
    """Clients show the sentence alone for the code Unknown, and the code's name before it for all others."""
    return GrpcStatusError(UNKNOWN, error.message)


def parse_error_line(error: ShoalError) -> int:
    """The line that a parser's sentence names; 0 without."""
    found = _LINE_PATTERN.search(error.message)
    return int(found[1]) if found else 0
