"""Selects how overlayfs marks opaque directories. A daemon in a user namespace cannot set `trusted.*` attributes, so it uses `user.*`."""

from __future__ import annotations

from common.host.user_namespace import is_in_user_namespace

# The options keep the upper directory readable without overlayfs.
if is_in_user_namespace():
    OPAQUE_XATTR = "user.overlay.opaque"
    OVERLAY_OPTIONS = "index=off,metacopy=off,userxattr"  # `userxattr` implies that directories are not redirected
else:
    OPAQUE_XATTR = "trusted.overlay.opaque"
    OVERLAY_OPTIONS = "index=off,metacopy=off,redirect_dir=off"
