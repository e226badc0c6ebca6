"""Implements shoald, the daemon that runs on every node: the Engine API, containers, images, networks and volumes."""
