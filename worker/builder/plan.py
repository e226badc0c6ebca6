"""Determines which stages a build needs and how they depend on each other. Works on names only and does no I/O.

ARGs before the first FROM apply only to FROM lines. A stage gets their values by declaring them again.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence, Set

import msgspec

from common.errors import InvalidArgument, NotFound
from worker.builder.dockerfile import instructions as ins
from worker.builder.dockerfile.expansion import VariableExpander
from worker.builder.dockerfile.instructions import Instruction
from worker.builder.dockerfile.lines import dockerfile_parse_error
from worker.builder.dockerfile.parse import Dockerfile

SCRATCH = "scratch"


class BuildStage(msgspec.Struct, frozen=True, kw_only=True):
    """One build stage. `base` is a stage number, an image reference or "scratch"; `dependencies` lists the stages whose files it reads."""

    number: int
    name: str
    base: int | str
    platform: str
    from_instruction: ins.From
    instructions: tuple[Instruction, ...]
    dependencies: tuple[int, ...]

    @property
    def label(self) -> str:
        return self.name or f"stage-{self.number}"


class BuildPlan(msgspec.Struct, frozen=True, kw_only=True):
    """The stages to build, in Dockerfile order and ending with `target`.

    `unneeded` holds the numbers of the stages that the target does not need. `args` holds the ARGs before the first FROM.
    """

    stages: tuple[BuildStage, ...]
    target: BuildStage
    args: dict[str, str]
    escape: str
    unused_args: tuple[str, ...] = ()
    all_stages: tuple[BuildStage, ...] = ()
    unneeded: frozenset[int] = frozenset()


def make_build_plan(
    dockerfile: Dockerfile,
    target: str,
    args: Mapping[str, str | None],
    automatic: Mapping[str, str],
    contexts: Sequence[str] = (),
    *,
    every_stage: bool = False,
) -> BuildPlan:
    """Plan the build of `target`. Raises InvalidArgument, NotFound.

    `automatic` holds the platform ARGs. `contexts` lists the named contexts, which take precedence over stages. `every_stage` also
    includes earlier stages that the target does not need.
    """
    expander = VariableExpander(dockerfile.directives.escape)
    global_args, groups = _split_stages(dockerfile.instructions)
    values = _global_args(global_args, args, automatic, expander)
    names = {start.name for start, *_ in groups if isinstance(start, ins.From) and start.name}
    stages: list[BuildStage] = []
    for number, group in enumerate(groups):
        stages.append(_make_stage(number, group, stages, values, expander, contexts, names))
    target_stage = _find_target(stages, target)
    needed = _required_stages(stages, target_stage.number)
    unneeded = frozenset(range(target_stage.number)) - needed if every_stage else frozenset()
    return BuildPlan(
        stages=tuple(stage for stage in stages if stage.number in needed | unneeded),
        unneeded=unneeded,
        target=target_stage,
        args=values,
        escape=expander.escape,
        unused_args=_unused_args(dockerfile.instructions, args),
        all_stages=tuple(stages),
    )


def find_stage_number(stages: Sequence[BuildStage], name: str, before: int) -> int | None:
    """Return the number of the last stage with this name or number that precedes stage `before`."""
    for stage in reversed(stages):
        if stage.number < before and stage.name and stage.name == name.lower():
            return stage.number
    if name.isdigit() and int(name) < before:
        return int(name)
    return None


def _split_stages(instructions: Sequence[Instruction]) -> tuple[list[ins.Arg], list[list[Instruction]]]:
    global_args: list[ins.Arg] = []
    groups: list[list[Instruction]] = []
    for instr in instructions:
        if isinstance(instr, ins.From):
            groups.append([instr])
        elif groups:
            groups[-1].append(instr)
        elif isinstance(instr, ins.Arg):
            global_args.append(instr)
        else:
            raise dockerfile_parse_error(
                instr.line, f"no build stage in current context: {instr.text.split()[0]} appears before FROM"
            )
    if not groups:
        raise InvalidArgument("the Dockerfile has no FROM instruction: add one to specify the base image")
    return global_args, groups


def _global_args(
    declarations: Sequence[ins.Arg],
    args: Mapping[str, str | None],
    automatic: Mapping[str, str],
    expander: VariableExpander,
) -> dict[str, str]:
    values = dict(automatic)
    values |= {name: value for name, value in args.items() if name in automatic and value is not None}
    for declaration in declarations:
        for name, default in declaration.pairs:
            override = args.get(name)
            if override is not None:
                values[name] = override
            elif default is not None:
                values[name] = expander.expand(default, values)
    return values


def _make_stage(
    number: int,
    group: Sequence[Instruction],
    earlier: Sequence[BuildStage],
    values: Mapping[str, str],
    expander: VariableExpander,
    contexts: Sequence[str],
    names: Set[str],
) -> BuildStage:
    start, *rest = group
    assert isinstance(start, ins.From)
    try:
        image, platform = expander.expand(start.image, values), expander.expand(start.platform, values)
    except InvalidArgument as error:
        raise dockerfile_parse_error(start.line, error.message) from None
    if not image:
        raise dockerfile_parse_error(
            start.line, f"base name ({start.image}) should not be blank: set a value for the ARG that it uses"
        )
    if image.endswith((":", "@", "/")) and "$" in start.image:
        raise dockerfile_parse_error(
            start.line, f"base name ({start.image}) expands to {image!r}: set its variable with an ARG before FROM"
        )
    if start.name in contexts and start.name not in (image, *_list_used_images(earlier)):
        # The context replaces the stage, unless the name also means an image: `shoal up` passes other services' images as contexts.
        image = start.name
        rest = []
    base_stage = (
        None if image in contexts else find_stage_number(earlier, image, number) if not image.isdigit() else None
    )
    base: int | str = image if base_stage is None else base_stage
    needs = {base_stage} if base_stage is not None else set()
    for origin, line in from_flag_values(rest):
        if origin in contexts:
            continue
        other = find_stage_number(earlier, origin, number)
        if other is None and (origin.isdigit() or origin.lower() in names):
            raise dockerfile_parse_error(line, f"invalid from flag value {origin}: must refer to an earlier stage")
        if other is not None:
            needs.add(other)
    return BuildStage(
        number=number, name=start.name, base=base, platform=platform, from_instruction=start,
        instructions=tuple(rest), dependencies=tuple(sorted(needs)),
    )  # fmt: skip


def _list_used_images(stages: Sequence[BuildStage]) -> Iterator[str]:
    """Yield the names in the stages' FROM and `--from`, which cannot refer to a later stage."""
    for stage in stages:
        if isinstance(stage.base, str):
            yield stage.base
        for origin, _ in from_flag_values(stage.instructions):
            yield origin


def from_flag_values(instructions: Sequence[Instruction]) -> Iterator[tuple[str, int]]:
    """Yield each `--from` value of COPY and RUN --mount, with its line number."""
    for instr in instructions:
        if isinstance(instr, ins.Copy) and instr.origin:
            yield instr.origin, instr.line
        elif isinstance(instr, ins.Run):
            for mount in instr.mounts:
                if mount.origin:
                    yield mount.origin, instr.line


def _find_target(stages: Sequence[BuildStage], target: str) -> BuildStage:
    if not target:
        return stages[-1]
    number = find_stage_number(stages, target, len(stages))
    if number is None:
        names = ", ".join(stage.name for stage in stages if stage.name)
        raise NotFound(
            f"target stage {target!r} could not be found" + (f" (available stages: {names})" if names else "")
        )
    return stages[number]


def _required_stages(stages: Sequence[BuildStage], target: int) -> set[int]:
    needed, pending = set[int](), [target]
    while pending:
        number = pending.pop()
        if number not in needed:
            needed.add(number)
            pending += stages[number].dependencies
    return needed


def _unused_args(instructions: Sequence[Instruction], args: Mapping[str, str | None]) -> tuple[str, ...]:
    declared = {name for instr in instructions if isinstance(instr, ins.Arg) for name, _ in instr.pairs}
    return tuple(sorted(set(args) - declared))
