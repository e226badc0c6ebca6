"""Parses a Dockerfile's logical lines into typed instructions. Does no I/O; errors name the line."""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Any

import msgspec

from common.errors import InvalidArgument, Unsupported
from common.notation.units import parse_duration
from common.text.suggest import closest_match
from worker.builder.dockerfile import instructions as ins
from worker.builder.dockerfile.arguments import InstructionArgs
from worker.builder.dockerfile.flags import parse_run_mount
from worker.builder.dockerfile.instructions import Instruction
from worker.builder.dockerfile.lines import (
    DockerfileLine,
    ParserDirectives,
    dockerfile_parse_error,
    join_heredoc_markers,
    split_dockerfile_lines,
)

_STAGE_NAME = re.compile(r"[a-z][a-z0-9-_.]*")
_FORBIDDEN_TRIGGERS = ("ONBUILD", "FROM", "MAINTAINER")
_HEALTHCHECK_DURATIONS = {
    "interval": "interval",
    "timeout": "timeout",
    "start-period": "start_period",
    "start-interval": "start_interval",
}


class Dockerfile(msgspec.Struct, frozen=True):
    directives: ParserDirectives
    instructions: list[Instruction]

    @property
    def last_stage_name(self) -> str:
        return next((each.name for each in reversed(self.instructions) if isinstance(each, ins.From)), "")


def parse_dockerfile(text: str) -> Dockerfile:
    directives, lines = split_dockerfile_lines(text)
    check_syntax_directive(directives.syntax)
    parsed = [parse_instruction(line, directives.escape) for line in lines]
    if not parsed:
        problem = "is a file with no instructions" if text else "cannot be empty"
        raise InvalidArgument(f"the Dockerfile {problem}: add a FROM instruction")
    return Dockerfile(directives, parsed)


def is_builtin_frontend(frontend: str) -> bool:
    """Return whether this is one of Docker's own Dockerfile frontends. Others are separate programs, which are not supported."""
    name = frontend.partition("@")[0].removeprefix("docker.io/").partition(":")[0]
    return name in ("docker/dockerfile", "docker/dockerfile-upstream")


def check_syntax_directive(image: str) -> None:
    if image and not is_builtin_frontend(image):
        raise Unsupported(
            f"directive 'syntax={image}' is not supported: only the built-in docker/dockerfile frontend is available"
        )


def parse_instruction(line: DockerfileLine, escape: str) -> Instruction:
    parser = _PARSERS.get(line.keyword)
    if parser is None:
        suggestion = closest_match(line.keyword, _PARSERS)
        raise dockerfile_parse_error(
            line.number,
            f"unknown instruction: {line.keyword}" + (f" (did you mean {suggestion}?)" if suggestion else ""),
        )
    try:
        return parser(InstructionArgs(line, escape))
    except Unsupported as error:
        raise Unsupported(f"line {line.number} of the Dockerfile: {error.message}") from None
    except InvalidArgument as error:
        raise dockerfile_parse_error(line.number, error.message) from None


def _parse_from(args: InstructionArgs) -> Instruction:
    assert args.flags is not None
    platform = args.flags.pop_value("platform")
    args.flags.reject_unknown()
    words = args.tokens()
    if len(words) not in (1, 3) or (len(words) == 3 and words[1].lower() != "as"):
        raise InvalidArgument("FROM requires either one argument, or three: FROM <source> [AS <name>]")
    name = words[2].lower() if len(words) == 3 else ""
    if name and not _STAGE_NAME.fullmatch(name):
        raise InvalidArgument(
            f"invalid name for build stage: {words[2]!r}, name can't start with a number or contain symbols"
        )
    return ins.From(image=words[0], name=name, platform=platform, **args.common_fields)


def _parse_arg(args: InstructionArgs) -> Instruction:
    args.require_text()
    pairs = []
    for word in args.tokens():
        name, equals, value = word.partition("=")
        if not name:
            raise InvalidArgument("ARG names can not be blank")
        pairs.append((name, value if equals else None))
    return ins.Arg(pairs=tuple(pairs), **args.common_fields)


def _parse_run(args: InstructionArgs) -> Instruction:
    assert args.flags is not None
    flags = args.flags
    if (security := flags.pop_value("security")) not in ("", "sandbox"):
        raise Unsupported(f"RUN --security={security} is not supported: build commands always run unprivileged")
    if flags.pop_all("device"):
        raise Unsupported("RUN --device is not supported: builds cannot access host devices")
    mounts = tuple(parse_run_mount(text) for text in flags.pop_all("mount"))
    network = flags.pop_value("network")
    if network not in ("", "default", "none", "host"):
        raise InvalidArgument(f"invalid network mode {network!r} for RUN: use default, none or host")
    flags.reject_unknown()
    args.require_text()
    return ins.Run(
        command=args.command(), mounts=mounts, network=network, heredocs=args.line.heredocs, **args.common_fields
    )


def _parse_copy(args: InstructionArgs) -> Instruction:
    assert args.flags is not None
    flags, adds = args.flags, args.line.keyword == "ADD"
    fields: dict[str, Any] = {
        "owner": flags.pop_value("chown"),
        "mode": flags.pop_value("chmod"),
        "link": bool(flags.pop_bool("link")),
        "exclude": tuple(flags.pop_all("exclude")),
    }
    if adds:
        fields |= {"checksum": flags.pop_value("checksum"), "unpack": flags.pop_bool("unpack")}
        fields |= {"keep_git": bool(flags.pop_bool("keep-git-dir"))}
    else:
        fields |= {"origin": flags.pop_value("from"), "parents": bool(flags.pop_bool("parents"))}
        if "$" in str(fields["origin"]):
            raise InvalidArgument("'--from' doesn't support variable expansion, define alias stage instead")
    flags.reject_unknown()
    json_words = args.json_form()
    words = join_heredoc_markers(args.tokens()) if json_words is None else json_words
    if len(words) < 2:
        raise InvalidArgument(f"{args.line.keyword} requires at least two arguments: the sources and the destination")
    return ins.Copy(
        sources=tuple(words[:-1]), destination=words[-1], adds=adds,
        heredocs=args.line.heredocs, **fields, **args.common_fields,
    )  # fmt: skip


def _parse_healthcheck(args: InstructionArgs) -> Instruction:
    assert args.flags is not None
    durations: dict[str, Any] = {
        _HEALTHCHECK_DURATIONS[name]: _parse_duration_flag(args.flags.pop_value(name), name)
        for name in _HEALTHCHECK_DURATIONS
    }
    retries = args.flags.pop_value("retries") or "0"
    if not retries.isdigit():
        raise InvalidArgument(f"invalid --retries value {retries!r}: must be a non-negative integer")
    args.flags.reject_unknown()
    kind, args.text = _split_keyword(args.require_text())
    if kind.upper() == "NONE":
        if args.text:
            raise InvalidArgument("HEALTHCHECK NONE takes no arguments")
        return ins.Healthcheck(command=None, **args.common_fields)
    if kind.upper() != "CMD":
        raise InvalidArgument(f"unknown type {kind!r} in HEALTHCHECK (try CMD)")
    if not args.text:
        raise InvalidArgument("missing command after HEALTHCHECK CMD")
    return ins.Healthcheck(command=args.command(), retries=int(retries), **durations, **args.common_fields)


def _split_keyword(text: str) -> tuple[str, str]:
    keyword, *rest = text.strip().split(maxsplit=1) or [""]
    return keyword, "".join(rest)


def _parse_duration_flag(text: str, name: str) -> int:
    try:
        nanoseconds = parse_duration(text) if text else 0
    except ValueError:
        nanoseconds = -1
    if nanoseconds < 0 or 0 < nanoseconds < 1_000_000:
        raise InvalidArgument(
            f"invalid --{name} value {text!r}: must be a duration of at least 1ms, such as 30s or 1m30s"
        )
    return nanoseconds


def _parse_onbuild(args: InstructionArgs) -> Instruction:
    keyword, rest = _split_keyword(args.require_text())
    if keyword.upper() in _FORBIDDEN_TRIGGERS:
        raise InvalidArgument(f"{keyword.upper()} isn't allowed as an ONBUILD trigger")
    supported = keyword.upper() in _PARSERS  # unknown keywords are allowed: another builder may run the trigger
    line = msgspec.structs.replace(args.line, keyword=keyword.upper() if supported else keyword, rest=rest)
    if supported:
        parse_instruction(line, args.escape)
    return ins.OnBuild(
        trigger="\n".join([line.text, *(doc.data + doc.name for doc in line.heredocs)]), **args.common_fields
    )


def _parse_shell(args: InstructionArgs) -> Instruction:
    words = args.json_form()
    if not words:
        raise InvalidArgument("SHELL requires the arguments to be in JSON form")
    return ins.Shell(words=tuple(words), **args.common_fields)


def _parse_volume(args: InstructionArgs) -> Instruction:
    args.require_text()
    words = args.json_form()
    paths = args.tokens() if words is None else words
    if not paths or not all(paths):
        raise InvalidArgument("VOLUME specified can not be an empty string")
    return ins.Volume(paths=tuple(paths), **args.common_fields)


_PARSERS: dict[str, Callable[[InstructionArgs], Instruction]] = {
    "FROM": _parse_from,
    "ARG": _parse_arg,
    "RUN": _parse_run,
    "COPY": _parse_copy,
    "ADD": _parse_copy,
    "ENV": lambda args: ins.Env(pairs=args.key_value_pairs(), **args.common_fields),
    "LABEL": lambda args: ins.Label(pairs=args.key_value_pairs(), **args.common_fields),
    "WORKDIR": lambda args: ins.Workdir(path=args.require_text("exactly one argument"), **args.common_fields),
    "USER": lambda args: ins.User(user=args.require_one_word(), **args.common_fields),
    "SHELL": _parse_shell,
    "CMD": lambda args: ins.Cmd(command=args.command(), **args.common_fields),
    "ENTRYPOINT": lambda args: ins.Entrypoint(command=args.command(), **args.common_fields),
    "EXPOSE": lambda args: ins.Expose(ports=args.require_text(), **args.common_fields),
    "VOLUME": _parse_volume,
    "STOPSIGNAL": lambda args: ins.StopSignal(signal=args.require_one_word(), **args.common_fields),
    "HEALTHCHECK": _parse_healthcheck,
    "ONBUILD": _parse_onbuild,
    "MAINTAINER": lambda args: ins.Maintainer(name=args.require_text("exactly one argument"), **args.common_fields),
}
