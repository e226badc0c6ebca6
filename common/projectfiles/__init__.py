"""Deploys the paths that a compose project mounts to nodes that cannot see the project.

The result is an ordinary compose project, so revisions, rollbacks, placement, replication and image collection need no special cases:

* A read-only path becomes an image mount. The image is in the built-in registry, and its tag is a digest of the files.
* A writable path becomes a named volume. A label on the mount names the image whose files the node copies into it.

The sender is the CLI, or the daemon that follows a git repository. The modules, in the order in which a deploy uses them:

    deployed   what the stack already has: volumes, images, and bind mounts that hold data
    moves      the volumes that renamed paths keep
    layout     which volume holds each path
    listing    the files of a path
    contents   which of those files are sent, and when a deploy is refused
    checkout   which of them Git tracks
    manifest   that information and the ignore rules, which `tracking` and `gitignore` look up
    comparison what those files would change on the cluster
    generation the image with the path's next files
    mounts     the rewritten project
    replaced   the data that the rewritten project would leave behind
    sharing    warnings about paths outside the project
    archive    the upload
    merge      which files a node changes in a volume that the application also writes to
"""
