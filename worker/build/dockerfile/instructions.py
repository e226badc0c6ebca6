"""The instructions of a Dockerfile as typed objects. Variables in them are not put in yet: their values depend on what ran before."""

from __future__ import annotations

import msgspec

from worker.build.dockerfile.lines import Heredoc


class Instruction(msgspec.Struct, frozen=True, kw_only=True):
    """`text` on one line as people are shown it; `line` of the Dockerfile, from 1."""

    text: str
    line: int


class Command(msgspec.Struct, frozen=True):
    """`words` as they are run, or one text for the shell."""

    words: tuple[str, ...]
    shell: bool = False


class From(Instruction, frozen=True, kw_only=True):
    image: str
    name: str = ""
    platform: str = ""


class Arg(Instruction, frozen=True, kw_only=True):
    """Pairs of name and default; None without one."""

    pairs: tuple[tuple[str, str | None], ...]


class Env(Instruction, frozen=True, kw_only=True):
    pairs: tuple[tuple[str, str], ...]


class Label(Instruction, frozen=True, kw_only=True):
    """`literal`: pairs of the request, in which no variable and no quote counts."""

    pairs: tuple[tuple[str, str], ...]
    literal: bool = False


class RunMount(msgspec.Struct, frozen=True, kw_only=True):
    """One `--mount` of RUN. `kind`: bind, cache, tmpfs, secret, ssh. Texts may hold variables; empty where the kind's default holds."""

    kind: str = "bind"
    source: str = ""
    target: str = ""
    origin: str = ""  # from=
    id: str = ""
    read_only: bool | None = None
    sharing: str = "shared"
    required: bool = False
    env: str | None = None
    mode: str = ""
    uid: str = ""
    gid: str = ""
    size: str = ""


class Run(Instruction, frozen=True, kw_only=True):
    command: Command
    mounts: tuple[RunMount, ...] = ()
    network: str = ""
    heredocs: tuple[Heredoc, ...] = ()


class Copy(Instruction, frozen=True, kw_only=True):
    """COPY, and ADD with `adds`. `heredocs`: files that stand in the Dockerfile itself, sources like the others."""

    sources: tuple[str, ...]
    destination: str
    adds: bool = False
    origin: str = ""
    owner: str = ""
    mode: str = ""
    link: bool = False
    parents: bool = False
    exclude: tuple[str, ...] = ()
    checksum: str = ""
    unpack: bool | None = None
    keep_git: bool = False
    heredocs: tuple[Heredoc, ...] = ()

    def find_heredoc(self, source: str) -> Heredoc | None:
        """The one that a source means."""
        name = source.lstrip("<-").strip("'\"") if source.startswith("<<") else ""
        return {document.name: document for document in self.heredocs}.get(name)


class Workdir(Instruction, frozen=True, kw_only=True):
    path: str


class User(Instruction, frozen=True, kw_only=True):
    user: str


class Shell(Instruction, frozen=True, kw_only=True):
    words: tuple[str, ...]


class Cmd(Instruction, frozen=True, kw_only=True):
    command: Command


class Entrypoint(Instruction, frozen=True, kw_only=True):
    command: Command


class Expose(Instruction, frozen=True, kw_only=True):
    ports: str


class Volume(Instruction, frozen=True, kw_only=True):
    paths: tuple[str, ...]


class StopSignal(Instruction, frozen=True, kw_only=True):
    signal: str


class Healthcheck(Instruction, frozen=True, kw_only=True):
    """`command` None is NONE; times in nanoseconds."""

    command: Command | None
    interval: int = 0
    timeout: int = 0
    start_period: int = 0
    start_interval: int = 0
    retries: int = 0


class OnBuild(Instruction, frozen=True, kw_only=True):
    trigger: str


class Maintainer(Instruction, frozen=True, kw_only=True):
    name: str
