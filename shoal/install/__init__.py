"""Implements `shoald setup`, which installs or removes the packages, group, systemd unit and kernel limits that a node needs."""
