"""Git repositories that tests write to, and serve as plain files."""

from pathlib import Path

from tests.harness.machine import run


class GitRepository:
    """With a branch `main`; below `.git` is all that a web server has to give."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        folder.mkdir()
        self.git("init", "-q", "-b", "main")

    def git(self, *words: str) -> str:
        return run("git", "-C", str(self.folder), "-c", "user.name=n", "-c", "user.email=e@x", *words).strip()

    def commit(self, files: dict[str, str]) -> str:
        """The commit's name."""
        for name, text in files.items():
            (self.folder / name).parent.mkdir(exist_ok=True)
            (self.folder / name).write_text(text)
        self.git("add", "-A")
        self.git("commit", "-qm", "change")
        self.git("update-server-info")
        return self.git("rev-parse", "HEAD")
