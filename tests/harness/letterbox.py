"""Records notifications received over HTTP and SMTP: `python -m tests.harness.letterbox DIRECTORY`.

The server writes its ports to DIRECTORY/ports and appends each message to DIRECTORY/messages as a JSON line. It rejects all messages
while DIRECTORY/away exists.
"""

import asyncio
import json
import sys
from contextlib import suppress
from email import message_from_bytes
from email.policy import default
from pathlib import Path
from typing import Any

from aiohttp import web


class NotificationSink:
    def __init__(self, folder: Path) -> None:
        self.directory = folder

    def messages(self) -> list[dict[str, Any]]:
        file = self.directory / "messages"
        return [json.loads(line) for line in file.read_text().splitlines()] if file.exists() else []

    def record_message(self, **message: Any) -> None:
        with open(self.directory / "messages", "a") as file:
            file.write(json.dumps(message) + "\n")

    @property
    def is_down(self) -> bool:
        return (self.directory / "away").exists()

    async def handle_http(self, request: web.Request) -> web.Response:
        if self.is_down:
            return web.Response(status=503, text=f"closed for {request.path}")
        self.record_message(
            path=request.path, login=request.headers.get("Authorization", ""), body=await request.json()
        )
        return web.Response(text="taken")

    async def handle_heartbeat(self, request: web.Request) -> web.Response:
        self.record_message(heartbeat=request.path_qs)
        return web.Response(text="OK")

    async def handle_smtp(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Implement enough of RFC 5321 to receive one message."""
        to: list[str] = []
        writer.write(b"220 letterbox\r\n")
        with suppress(ConnectionError):
            while (line := (await reader.readline()).decode().strip()) and (verb := line[:4].upper()) != "QUIT":
                reply = "451 closed" if self.is_down and verb == "MAIL" else "250 ok"
                if verb == "RCPT":
                    to.append(line.partition("<")[2].partition(">")[0])
                if verb == "DATA":
                    writer.write(b"354 go on\r\n")
                    data = message_from_bytes((await reader.readuntil(b"\r\n.\r\n"))[:-3], policy=default)
                    body = data.get_body()
                    self.record_message(to=to, subject=str(data["Subject"]), text=body.get_content() if body else "")
                    reply = "250 kept"
                writer.write(reply.encode() + b"\r\n")
        writer.close()

    async def serve(self) -> None:
        app = web.Application()
        app.router.add_post("/{path:.*}", self.handle_http)
        app.router.add_get("/{path:.*}", self.handle_heartbeat)
        runner = web.AppRunner(app, access_log=None)
        await runner.setup()
        await web.TCPSite(runner, "127.0.0.1", 0).start()
        mail = await asyncio.start_server(self.handle_smtp, "127.0.0.1", 0)
        ports = runner.addresses[0][1], mail.sockets[0].getsockname()[1]
        file = self.directory / "ports.new"
        file.write_text(json.dumps(ports))
        file.rename(self.directory / "ports")
        await mail.serve_forever()


if __name__ == "__main__":
    asyncio.run(NotificationSink(Path(sys.argv[1])).serve())
