"""Stores each message of a chat, and responds with its history."""

import asyncio
from pathlib import Path

import websockets


async def chat(connection):
    async for message in connection:
        with Path("/data/history").open("a+") as history:
            print(message, file=history, end=" " if message else "")
            history.seek(0)
            await connection.send(f"{Path('release').read_text()} {history.read()}")


async def serve():
    async with websockets.serve(chat, port=8000, ping_interval=None):
        await asyncio.Future()


asyncio.run(serve())
