"""Takes uploads, echoes WebSocket messages and runs jobs. The name of its release can contain a defect."""

import time
from contextlib import closing, suppress
from pathlib import Path

import psycopg2
import simple_websocket
from celery import Celery
from flask import Flask, abort, request
from redis import Redis

RELEASE = Path("release").read_text()

app = Flask(__name__)
jobs = Celery(broker="redis://broker")
records = Redis("broker", decode_responses=True)


@jobs.task
def run_short_job(name):
    records.hset("started", name, time.time())


@jobs.task
def run_long_job(name):
    records.hset("long", name, "running")
    records.blpop(f"finish-{name}")
    records.hset("long", name, "finished")


@app.before_request
def fail_if_defective():
    if RELEASE.endswith("errors"):
        abort(500)


@app.get("/")
def show_records():
    return {"release": RELEASE, "long": records.hgetall("long")}


@app.delete("/short")
def take_waiting_times():
    queued = records.hgetall("queued")
    records.delete("queued")
    started = records.hgetall("started")
    return [float(started.get(name, time.time())) - float(at) for name, at in queued.items()]


@app.post("/short/<name>")
def queue_short_job(name):
    records.hset("queued", name, time.time())
    return run_short_job.delay(name).id


@app.post("/long/<name>")
def queue_long_job(name):
    return run_long_job.delay(name).id


@app.delete("/long/<name>")
def finish_long_job(name):
    return str(records.rpush(f"finish-{name}", ""))


@app.post("/upload")
def count_bytes():
    return str(len(request.get_data()))


@app.route("/echo", websocket=True)
def echo():
    connection = simple_websocket.Server.accept(request.environ)
    with suppress(simple_websocket.ConnectionClosed):
        while True:
            connection.send(connection.receive())
    return ""


def migrate():
    with closing(psycopg2.connect("host=db user=postgres")) as database, database:
        database.cursor().execute(f'CREATE TABLE IF NOT EXISTS "{RELEASE}" ()')
        if RELEASE.endswith("migration"):
            database.cursor().execute("ALTER TABLE missing ADD name text")


if __name__ == "__main__":
    migrate()
elif RELEASE.endswith("crash"):
    raise ImportError("this release lacks a module")
