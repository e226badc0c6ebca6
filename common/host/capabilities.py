"""Lists the Linux capabilities that Docker gives a container by default."""

from __future__ import annotations

_NAMES = (
    "CHOWN DAC_OVERRIDE FSETID FOWNER MKNOD NET_RAW SETGID SETUID SETFCAP SETPCAP NET_BIND_SERVICE SYS_CHROOT KILL "
    "AUDIT_WRITE"
)
DEFAULT_CAPABILITIES = tuple(f"CAP_{name}" for name in _NAMES.split())
