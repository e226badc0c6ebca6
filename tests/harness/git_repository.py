"""Creates Git repositories that tests commit to and serve as static files."""

from pathlib import Path

from tests.harness.machine import run


class GitRepository:
    """Wraps a repository with a `main` branch. A static web server only needs to serve its `.git` directory."""

    def __init__(self, folder: Path) -> None:
        self.directory = folder
        folder.mkdir(exist_ok=True)
        self.git("init", "-q", "-b", "main")

    def git(self, *args: str) -> str:
        return run("git", "-C", str(self.directory), "-c", "user.name=n", "-c", "user.email=e@x", *args).strip()

    def write(self, files: dict[str, str]) -> None:
        for name, text in files.items():
            (self.directory / name).parent.mkdir(parents=True, exist_ok=True)
            (self.directory / name).write_text(text)

    def commit(self, files: dict[str, str], subject: str = "change") -> str:
        """Commit the files and return the commit hash."""
        self.write(files)
        self.git("add", "-A")
        self.git("commit", "--allow-empty", "-qm", subject)
        self.git("update-server-info")
        return self.git("rev-parse", "HEAD")
