"""Notifies receivers (webhooks, Slack-compatible chats, ntfy and email) when alerts fire and resolve.

On the leader, manager/controllers/notifications/active_alerts.py tracks the active alerts, which
manager/controllers/notifications/alert_rules.py derives from doctor checks
and service health. manager/controllers/notifications/debounce.py debounces them per receiver, and
manager/controllers/notifications/notifier.py delivers the
notifications and records the delivery in the store. An alert is stored as a `Fault`.
"""
