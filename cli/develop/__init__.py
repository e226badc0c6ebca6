"""Syncs a project's files into its running containers, for `shoal up --watch` and `shoal watch`.

Each `develop.watch` rule scans a file tree, prompted by inotify where available. Changes are numbered in a log per service. Each
container tracks the last change it received and catches up in a separate thread. A rebuild rule builds and deploys a new image
instead.
"""
