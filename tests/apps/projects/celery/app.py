"""Stores notes through Celery jobs. A deferred note waits in a queue of the broker until a user resumes it."""

import os
from contextlib import suppress
from pathlib import Path

from celery import Celery
from flask import Flask, request

RESULTS = Path("/results")

app = Flask(__name__)
jobs = Celery(broker=os.environ["BROKER_URL"])
# Otherwise, a job counts as sent once it is in the socket buffer, even if RabbitMQ has lost power.
jobs.conf.broker_transport_options = {"confirm_publish": True}


@jobs.task
def store_note(note):
    (RESULTS / note).touch()


@app.post("/")
def add_note():
    return store_note.delay(request.form["note"]).id


@app.post("/defer")
def defer_note():
    with jobs.connection() as broker:
        broker.SimpleQueue("deferred").put(request.form["note"])
    return "queued"


@app.post("/resume")
def resume_notes():
    with jobs.connection() as broker, broker.SimpleQueue("deferred") as queue, suppress(queue.Empty):
        while True:
            message = queue.get_nowait()
            store_note.delay(message.payload)
            message.ack()
    return "resumed"


@app.get("/")
def list_notes():
    return {"release": Path("release").read_text(), "notes": [path.name for path in RESULTS.iterdir()]}
