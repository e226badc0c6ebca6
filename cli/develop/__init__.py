"""Syncs a project's files into its running containers, for `shoal up --watch` and `shoal watch`.

Each `develop.watch` rule scans a file tree. If inotify is available, its events trigger the scans. Each service has a log of numbered
changes. For each container, a syncer tracks the last change delivered and sends newer ones in a separate thread. A rebuild rule builds
and deploys a new image instead.
"""
