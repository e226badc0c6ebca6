"""Defines typed Dockerfile instructions. Variables are not yet expanded, because their values depend on earlier steps."""

from __future__ import annotations

import msgspec

from worker.builder.dockerfile.lines import Heredoc, parse_heredoc_marker


class Instruction(msgspec.Struct, frozen=True, kw_only=True):
    """The base of all instructions. `text` is a one-line form for display, and `line` is the 1-based Dockerfile line."""

    text: str
    line: int


class Command(msgspec.Struct, frozen=True):
    """A command in exec form or, if `shell` is set, a single string for the shell."""

    words: tuple[str, ...]
    shell: bool = False


class From(Instruction, frozen=True, kw_only=True):
    image: str
    name: str = ""
    platform: str = ""


class Arg(Instruction, frozen=True, kw_only=True):
    """Declares build arguments as (name, default) pairs. The default is None if omitted."""

    pairs: tuple[tuple[str, str | None], ...]


class Env(Instruction, frozen=True, kw_only=True):
    pairs: tuple[tuple[str, str], ...]


class Label(Instruction, frozen=True, kw_only=True):
    """Sets labels. `literal` marks labels from the request, in which variables and quotes are not interpreted."""

    pairs: tuple[tuple[str, str], ...]
    literal: bool = False


class RunMount(msgspec.Struct, frozen=True, kw_only=True):
    """One `--mount` of RUN. `kind` is bind, cache, tmpfs, secret or ssh. Strings may hold variables; empty means the default."""

    kind: str = "bind"
    source: str = ""
    target: str = ""
    origin: str = ""  # the `from` option
    id: str = ""
    read_only: bool | None = None
    sharing: str = "shared"
    required: bool = False
    env: str | None = None
    mode: str = ""
    uid: str = ""
    gid: str = ""
    size: str = ""


class DeferredRunMount(RunMount, frozen=True, kw_only=True):
    """A mount whose `text` cannot be validated before its variables are known. Until then, it counts as a bind mount."""

    text: str


class Run(Instruction, frozen=True, kw_only=True):
    command: Command
    mounts: tuple[RunMount, ...] = ()
    network: str = ""
    heredocs: tuple[Heredoc, ...] = ()


class Copy(Instruction, frozen=True, kw_only=True):
    """A COPY or, if `adds` is set, an ADD. `origin` is `--from`, and `heredocs` are inline source files."""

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
        marker = parse_heredoc_marker(source)
        name = marker.name if marker else ""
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
    """A HEALTHCHECK. `command` is None for NONE, and durations are in nanoseconds."""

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
