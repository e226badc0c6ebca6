"""Implements shoald, the daemon that runs on every node: the Engine API, containers, images, networks and volumes."""

__path__.append(f"{__path__[0]}/compat")  # see worker/compat/__init__.py
