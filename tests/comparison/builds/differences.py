"""The accepted differences from BuildKit. None excuses a difference between a cached and an uncached build."""

from tests.comparison.builds.results import Mismatch

# Each name is a row of the table in docs/reference/images.md. The subject of a failure is a part of Docker's output.
DIFFERENCES = {
    "`ArgsEscaped` after `CMD`": Mismatch("config", "ArgsEscaped", True, None),
    "A cache mount with `mode=0777`": Mismatch("content", "/tmp/cache-mode", b"755\n", b"777\n"),
    "A tmpfs mount on an existing directory": Mismatch("content", "/tmp/tmpfs-mode", b"755\n", b"1777\n"),
    "`COPY --chmod=777 DIRECTORY /new/`": Mismatch("mode", "/tmp/destination", 0o755, 0o777),
    "`COPY --chmod=700 FILE /new/`": Mismatch("mode", "/tmp/parent", 0o700, 0o755),
    "`COPY --exclude=FILE FILE`": Mismatch("exists", "/tmp/excluded", True, False),
    "`COPY FILE DIRECTORY /new`": Mismatch("success", "cannot copy to non-directory", False, True),
    "`WORKDIR /tmp/../srv`": Mismatch("config", "WorkingDir", "/tmp/../srv", "/srv"),
    "`COPY << EOF`, with a space": Mismatch("success", '"/EOF": not found', False, True),
    "`COPY --parents`": Mismatch("success", "unknown flag: --parents", False, True),
}


def find_difference(mismatch: Mismatch) -> str | None:
    for name, accepted in DIFFERENCES.items():
        if accepted.subject in mismatch.subject and accepted == mismatch._replace(subject=accepted.subject):
            return name
    return None
