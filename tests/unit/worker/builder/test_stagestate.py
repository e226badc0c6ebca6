"""Tests how Dockerfile instructions change the configuration and variables of a stage."""

import pytest

from common.errors import InvalidArgument
from common.model.container import ContainerConfig
from worker.builder.dockerfile import expansion
from worker.builder.dockerfile.parse import parse_dockerfile
from worker.builder.stagestate import BuildStageState
from worker.engine.spec.merge import DEFAULT_PATH
from worker.images.config import ImageConfig, RootFS


def apply_instructions(text: str, config: ContainerConfig | None = None, **given: str) -> BuildStageState:
    """Return the stage state after applying the instructions, with ARG OUTER=outer declared before FROM."""
    state = BuildStageState(config or ContainerConfig(), given, {"OUTER": "outer"}, "\\")
    for instruction in parse_dockerfile(f"FROM a\n{text}\n").instructions[1:]:
        state.apply(instruction)
    return state


def test_env_expands_values_from_previous_instructions() -> None:
    assert apply_instructions("ENV a=1\nENV a=2 b=$a\nENV c=$a").config.env == ["a=2", "b=1", "c=2"]


def test_args_and_their_scopes() -> None:
    state = apply_instructions("ARG OUTER\nARG own=mine\nARG given=default\nARG none", given="asked")
    assert state.args == {"OUTER": "outer", "own": "mine", "given": "asked"}
    assert apply_instructions("ARG OUTER=inner").args == {"OUTER": "inner"}
    assert apply_instructions("ARG a=${none:?no default needed}", a="asked").args == {"a": "asked"}


def test_env_shadows_arg() -> None:
    state = apply_instructions("ARG x=arg\nENV x=env")
    assert state.variables()["x"] == "env"
    assert state.build_args() == []


def test_later_arg_shadows_env_but_is_not_stored_in_image() -> None:
    state = apply_instructions("ENV A=env\nARG A=arg\nENV B=$A")
    assert state.config.env == ["A=env", "B=arg"]
    assert state.build_args() == ["A=arg"]
    assert apply_instructions("ENV A=env\nARG A").variables()["A"] == "env"


def test_stage_inherits_base_args_and_gets_default_path() -> None:
    state = BuildStageState(ContainerConfig(), {}, {}, "\\")
    state.inherit_from(ImageConfig(rootfs=RootFS(), config=ContainerConfig(env=["A=env"])), {"A": "hidden", "B": "arg"})
    assert state.config.env == ["A=env", DEFAULT_PATH]
    assert state.build_args() == ["B=arg"]
    state.inherit_from(ImageConfig(rootfs=RootFS(), config=ContainerConfig(env=["PATH=/own"])), {})
    assert state.config.env == ["PATH=/own"]


def test_proxy_args_are_passed_to_run_without_declaration() -> None:
    state = apply_instructions("ENV http_proxy=own", http_proxy="p", HTTPS_PROXY="q")
    assert state.proxy_env() == ["HTTPS_PROXY=q", "https_proxy=q"]
    assert state.build_args() == []


def test_entrypoint_resets_only_the_inherited_cmd() -> None:
    base = ContainerConfig(cmd=["old"])
    assert apply_instructions("ENTRYPOINT x", base).config.cmd is None
    assert apply_instructions('CMD ["new"]\nENTRYPOINT x', base).config.cmd == ["new"]
    assert apply_instructions('ENTRYPOINT ["x"]', base).config.entrypoint == ["x"]
    assert apply_instructions("CMD", base).config.cmd == ["/bin/sh", "-c", ""]
    assert apply_instructions("CMD []", base).config.cmd is None
    assert apply_instructions('SHELL ["/bin/bash", "-ec"]\nENTRYPOINT x').config.entrypoint == ["/bin/bash", "-ec", "x"]


@pytest.mark.parametrize(
    ("text", "path"), [("WORKDIR /a\nWORKDIR b", "/a/b"), ("WORKDIR a/../b/", "/b"), ("ENV d=/x\nWORKDIR $d/y", "/x/y")]
)
def test_workdir(text: str, path: str) -> None:
    assert apply_instructions(text).config.working_dir == path


def test_copy_destinations_are_resolved_against_workdir() -> None:
    state = apply_instructions("WORKDIR /w")
    assert [state.resolve_path(text) for text in (".", "./", "x", "x/", "/y/", "/y/.", "..", "/")] == [
        "/w/", "/w/", "/w/x", "/w/x/", "/y/", "/y/", "/", "/",
    ]  # fmt: skip


def test_ports_volumes_labels() -> None:
    config = apply_instructions(
        'ENV p="80 81/udp"\nEXPOSE $p 90-91\nVOLUME ["/a", "/b c"]\nLABEL a.b="c d" e=$p'
    ).config
    assert set(config.exposed_ports) == {"80/tcp", "81/udp", "90/tcp", "91/tcp"}
    assert set(config.volumes or {}) == {"/a", "/b c"}
    assert config.labels == {"a.b": "c d", "e": "80 81/udp"}


def test_expose_with_port_mapping_uses_container_port_and_warns() -> None:
    state = apply_instructions("EXPOSE 8080:80 127.0.0.1:53:5353/udp 90")
    assert set(state.config.exposed_ports) == {"80/tcp", "5353/udp", "90/tcp"}
    assert [warning.partition(":")[0] for warning in state.warnings] == ["ExposeInvalidFormat"] * 2


@pytest.mark.parametrize(
    ("line", "warning"),
    [
        ('CMD ["a", b]', 'JSONArgsRecommended: ["a", b] is not a valid JSON array'),
        ('ENTRYPOINT ["sh" "-c"]', "JSONArgsRecommended"),
        ("ENV A = b", "LegacyKeyValueFormat: the value of A starts with '=': use A=VALUE"),
        ('CMD ["a", "b"]', ""),
        ("CMD [ -f /x ] && cat /x", ""),
        ("ENV A b", ""),
    ],
)
def test_likely_syntax_mistakes_produce_warnings(line: str, warning: str) -> None:
    assert "".join(apply_instructions(line).warnings).startswith(warning)
    assert bool(apply_instructions(line).warnings) == bool(warning)


def test_variable_expansion_size_is_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each value is ten times as long as the previous one."""
    lines = ["ENV A0=" + "x" * 1000, *(f"ENV A{n + 1}={f'$A{n}' * 10}" for n in range(10))]
    with pytest.raises(InvalidArgument, match="exceeds the limit of 1 MB"):
        apply_instructions("\n".join(lines))
    start = ["ENV A=" + "x" * 1000, f"ENV B={'$A' * 1000}"]
    with pytest.raises(InvalidArgument, match="configuration exceeds the limit of 4 MB"):
        apply_instructions("\n".join([*start, *(f"ENV C{n}=$B" for n in range(9))]))
    with pytest.raises(InvalidArgument, match="exceeds the limit of 1 MB"):
        apply_instructions("ENV A=" + "x" * 2000 + "\nENV B=${A//x/$A}")
    monkeypatch.setattr(expansion, "MAX_TOTAL_EXPANSION", 4 << 20)
    with pytest.raises(InvalidArgument, match="exceeds the total limit of 4 MB"):
        apply_instructions("\n".join([*start, *(f"ARG C{n}=$B" for n in range(9))]))


def test_history_entries_match_docker_format() -> None:
    state = BuildStageState(ContainerConfig(), {}, {}, "\\")
    lines = [
        state.apply(instruction)
        for instruction in parse_dockerfile(
            "FROM a\nENV a=1\nWORKDIR /w\nCMD echo x\nUSER me\nMAINTAINER You <y@x>"
        ).instructions[1:]
    ]
    assert lines == [
        "/bin/sh -c #(nop)  ENV a=1",
        "/bin/sh -c #(nop) WORKDIR /w",
        '/bin/sh -c #(nop)  CMD ["/bin/sh" "-c" "echo x"]',
        "/bin/sh -c #(nop)  USER me",
        "/bin/sh -c #(nop)  MAINTAINER You <y@x>",
    ]
    assert state.author == "You <y@x>"


@pytest.mark.parametrize("text", ["EXPOSE x", "EXPOSE 70000", "STOPSIGNAL NOPE", "ENV a=${b", "VOLUME $none"])
def test_invalid_instruction_values_are_rejected(text: str) -> None:
    with pytest.raises(InvalidArgument):
        apply_instructions(text)
