"""Serves `GET /shoal/v1/file-stamp`, with which a client checks whether this daemon sees the client's files."""

from __future__ import annotations

import asyncio

from aiohttp import web

from common.api import http
from common.fs.file_stamp import FILE_STAMP_PATH, read_file_stamp
from common.responses.nodes import FileStampJson


def routes() -> list[web.RouteDef]:
    return [web.get(FILE_STAMP_PATH, _get_file_stamp, allow_head=False)]


async def _get_file_stamp(request: web.Request) -> web.Response:
    response: FileStampJson = {"Stamp": await asyncio.to_thread(read_file_stamp, request.query.get("file", ""))}
    return http.json_response(response)
