"""Builds images from Dockerfiles.

Every frontend (the classic POST /build and BuildKit's protocol) calls `ImageBuilder`, defined in worker/builder/base.py. A build
parses the Dockerfile, plans the stages that the target needs, and runs them concurrently. Before a step changes files, it looks up its
cache key. On a miss it runs on an overlay mount, whose upper directory becomes a snapshot in the build cache. Snapshots are packed
into layers only when an image needs them.

File operations run in helper processes, so they never block the event loop.
"""
