"""Selects how overlayfs marks opaque directories. A daemon in a user namespace cannot set `trusted.*` attributes, so it uses `user.*`."""

from __future__ import annotations

from common.host.subids import is_in_user_namespace

OPAQUE_XATTR = "user.overlay.opaque" if is_in_user_namespace() else "trusted.overlay.opaque"
# These keep the upper directory readable without overlayfs. `userxattr` also disables directory redirects.
OVERLAY_OPTIONS = "index=off,metacopy=off," + ("userxattr" if is_in_user_namespace() else "redirect_dir=off")
