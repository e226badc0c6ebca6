"""Implements the manager's side of worker sessions.

Each worker holds one WebSocket session with one manager. The manager sends assignments, and the worker sends heartbeats, task
statuses and, on request, logs. Every manager serves its sessions from its own view and writes through the store, but only the
leader marks nodes as down.

A store change marks objects as dirty for the affected nodes (manager/dispatcher/subscriptions.py). After a debounce, each session
sends the difference from what it sent before (manager/dispatcher/node_assignments.py).
"""
