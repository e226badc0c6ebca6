"""Tests parsing Dockerfile instructions."""

import pytest

from common.errors import InvalidArgument, Unsupported
from worker.builder.dockerfile import instructions as ins
from worker.builder.dockerfile.instructions import Command, Instruction
from worker.builder.dockerfile.parse import parse_dockerfile


def parse_instruction(text: str) -> Instruction:
    return parse_dockerfile(f"FROM a\n{text}\n").instructions[1]


def test_from() -> None:
    instruction = parse_dockerfile("FROM --platform=$BUILDPLATFORM alpine:3 AS Build\n").instructions[0]
    assert instruction == ins.From(
        text="FROM --platform=$BUILDPLATFORM alpine:3 AS Build", line=1, image="alpine:3", name="build",
        platform="$BUILDPLATFORM",
    )  # fmt: skip


def test_run_in_shell_and_exec_form() -> None:
    shell, exec_form = parse_instruction("RUN echo [a]"), parse_instruction('RUN ["echo", "a"]')
    assert isinstance(shell, ins.Run)
    assert shell.command == Command(("echo [a]",), shell=True)
    assert isinstance(exec_form, ins.Run)
    assert exec_form.command == Command(("echo", "a"))
    broken = parse_instruction("RUN ['echo']")
    assert isinstance(broken, ins.Run)
    assert broken.command.shell


def test_run_mounts_and_network() -> None:
    instruction = parse_instruction(
        "RUN --mount=type=cache,target=/c,sharing=locked,mode=0700 --mount=source=a,dst=/b,rw --network=none make"
    )
    assert isinstance(instruction, ins.Run)
    assert instruction.network == "none"
    assert instruction.mounts == (
        ins.RunMount(kind="cache", target="/c", sharing="locked", mode="0700"),
        ins.RunMount(kind="bind", source="a", target="/b", read_only=False),
    )
    secret = parse_instruction("RUN --mount=type=secret,id=key,env=KEY,required make")
    assert isinstance(secret, ins.Run)
    assert secret.mounts == (ins.RunMount(kind="secret", id="key", env="KEY", required=True),)


def test_copy_and_add() -> None:
    copy = parse_instruction("COPY --from=build --chown=1:2 --chmod=u=rwX --exclude=*.o --exclude=x a b* /d/")
    assert isinstance(copy, ins.Copy)
    assert (copy.sources, copy.destination, copy.origin, copy.owner) == (("a", "b*"), "/d/", "build", "1:2")
    assert (copy.mode, copy.exclude, copy.adds) == ("u=rwX", ("*.o", "x"), False)
    exec_form = parse_instruction('ADD ["a b", "/c d"]')
    assert isinstance(exec_form, ins.Copy)
    assert (exec_form.sources, exec_form.destination, exec_form.adds) == (("a b",), "/c d", True)


@pytest.mark.parametrize(
    ("text", "pairs"),
    [
        ("ENV a=1 b=\"2 3\" c='x'", (("a", "1"), ("b", '"2 3"'), ("c", "'x'"))),
        ("ENV a one two", (("a", "one two"),)),
        (r"ENV a=b\ c", (("a", r"b\ c"),)),
    ],
)
def test_env(text: str, pairs: tuple[tuple[str, str], ...]) -> None:
    instruction = parse_instruction(text)
    assert isinstance(instruction, ins.Env)
    assert instruction.pairs == pairs


@pytest.mark.parametrize(
    ("text", "mount"),
    [
        ("type=bind,source=/out", ins.RunMount(source="/out")),
        ("type=CACHE,sharing=Locked,target=/c", ins.RunMount(kind="cache", sharing="locked", target="/c")),
        ("type=secret,source=token", ins.RunMount(kind="secret", id="token")),
        ("type=tmpfs,from=x,id=y", ins.RunMount(kind="tmpfs", id="y")),
        ("type=ssh,required", ins.RunMount(kind="ssh", required=True)),
    ],
)
def test_mounts(text: str, mount: ins.RunMount) -> None:
    instruction = parse_instruction(f"RUN --mount={text} true")
    assert isinstance(instruction, ins.Run)
    assert instruction.mounts == (mount,)


def test_healthcheck() -> None:
    instruction = parse_instruction("HEALTHCHECK --interval=30s --retries=3 CMD curl x")
    assert isinstance(instruction, ins.Healthcheck)
    assert (instruction.interval, instruction.retries, instruction.command) == (
        30_000_000_000,
        3,
        Command(("curl x",), shell=True),
    )
    disabled = parse_instruction("HEALTHCHECK NONE")
    assert isinstance(disabled, ins.Healthcheck)
    assert disabled.command is None


def test_onbuild_keeps_its_trigger_with_its_heredoc() -> None:
    instruction = parse_dockerfile("FROM a\nONBUILD run <<E\nhi\nE\n").instructions[1]
    assert isinstance(instruction, ins.OnBuild)
    assert instruction.trigger == "RUN <<E\nhi\nE"


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("", "cannot be empty"),
        ("FROM a\nWHAT x", "line 2: unknown instruction: WHAT"),
        ("FROM a b", "either one argument, or three"),
        ("FROM a AS 1x", "invalid name for build stage"),
        ("FROM a\nCOPY x", "at least two arguments"),
        ("FROM a\n\nENV a=1 b", "line 3: can't find ="),
        ("FROM a\nENV a", "ENV must have two arguments: use ENV a=VALUE"),
        ("FROM a\nSHELL sh", "JSON form"),
        ("FROM a\nCOPY --chwon=1 a b", r"unknown flag: --chwon for COPY \(did you mean --chown\?\)"),
        ("FROM a\nRUN --mount=type=secret,id=a,source=b x", "cannot have both id and source"),
        ("FROM a\nRUN --mount=type=cache,target=/x,colour=red x", "unexpected key 'colour'"),
        ("FROM a\nRUN --mount=type=bind,from=$x,target=/x x", "define alias stage"),
        ("FROM a\nONBUILD FROM b", "isn't allowed as an ONBUILD trigger"),
        ("\n\n", "a file with no instructions"),
        ("# nothing", "a file with no instructions"),
        ("FROM a\nHEALTHCHECK --interval=1 CMD x", "must be a duration"),
        ("FROM a\nRUN", "requires at least one argument"),
        ("FROM a\nUSER a b", "exactly one argument"),
    ],
)
def test_parse_errors_describe_the_problem(text: str, message: str) -> None:
    with pytest.raises(InvalidArgument, match=message):
        parse_dockerfile(text)


@pytest.mark.parametrize(
    "text",
    [
        "FROM a\nRUN --security=insecure x",
        "# syntax=example.com/mine\nFROM a",
    ],
)
def test_unsupported_docker_features_are_rejected(text: str) -> None:
    with pytest.raises(Unsupported):
        parse_dockerfile(text)


def test_tab_separates_the_keyword_in_healthcheck_and_onbuild() -> None:
    check = parse_instruction("HEALTHCHECK CMD\ttrue")
    assert isinstance(check, ins.Healthcheck)
    assert check.command == Command(("true",), shell=True)
    with pytest.raises(InvalidArgument, match="FROM isn't allowed as an ONBUILD trigger"):
        parse_instruction("ONBUILD FROM\tx")
