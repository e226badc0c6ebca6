"""Stores notes in SQLite with a write-ahead log."""

import sqlite3
from pathlib import Path

from flask import Flask, request

app = Flask(__name__)
database = sqlite3.connect("/data/notes.db", isolation_level=None)
database.executescript("PRAGMA journal_mode = WAL; CREATE TABLE IF NOT EXISTS notes (text)")


@app.post("/")
def add_note():
    database.execute("INSERT INTO notes VALUES (?)", [request.form["note"]])
    return "stored"


@app.get("/")
def list_notes():
    return {"release": Path("release").read_text(), "notes": database.execute("SELECT text FROM notes").fetchall()}
