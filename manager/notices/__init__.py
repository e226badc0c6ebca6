"""Notifies receivers (webhooks, Slack-compatible chats, ntfy and email) when alerts fire and resolve.

On the leader, manager/notices/troubled.py tracks the active alerts, which manager/notices/judged.py derives from doctor checks
and service health. manager/notices/noted.py debounces them per receiver, and manager/notices/messenger.py delivers the
notifications and records the delivery in the store. An alert is stored as a `Fault`.
"""
