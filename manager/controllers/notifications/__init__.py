"""Notifies receivers (webhooks, Slack-compatible chats, ntfy and email) when alerts fire and resolve.

On the leader, active_alerts.py tracks the active alerts, which alert_rules.py derives from the findings (manager/findings).
debounce.py debounces them per receiver, and notifier.py delivers the notifications and records the delivery in the store. Alerts are
stored in `Receiver.alerts`. announcer.py delivers the successful deploys that announcements.py finds.

Two parts cover failures that leave no leader: outage.py alerts from a surviving manager, and heartbeats.py calls an outside monitor.
"""
