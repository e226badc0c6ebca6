"""Parses signal names."""

from __future__ import annotations

# Linux's signals without KILL and STOP. The `signal` module lists those of the client's platform.
_CATCHABLE_SIGNALS = (
    "ABRT ALRM BUS CHLD CLD CONT FPE HUP ILL INT IO IOT PIPE POLL PROF PWR QUIT RTMAX RTMIN SEGV STKFLT SYS TERM TRAP TSTP "
    "TTIN TTOU URG USR1 USR2 VTALRM WINCH XCPU XFSZ"
)


def parse_catchable_signal(text: str) -> str:
    """Normalize `hup` or `SIGHUP` to SIGHUP. Raises ValueError for a signal that is unknown or cannot be caught."""
    name = f"SIG{text.upper().removeprefix('SIG')}"
    if name.removeprefix("SIG") not in _CATCHABLE_SIGNALS.split():
        raise ValueError(f"invalid signal {text!r}: expected a catchable signal such as SIGHUP")
    return name
