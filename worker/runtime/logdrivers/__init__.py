"""Implements the log drivers that forward container logs: syslog, journald, fluentd and gelf.

Drivers only format and send lines; worker/engine/lifecycle/log_forwarding.py feeds them from the node's local log. The package also
has a file driver and a non-blocking queue for the daemon's own audit and access logs.
"""
