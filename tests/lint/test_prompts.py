"""Checks that only cli/consent.py lets a terminal decide about harm, so that a script is as safe as a terminal.

A command that foresees harm calls `require_consent`. Add a module below only for a reason of the same kind as the others.
"""

import ast
from pathlib import Path

CLI = Path(__file__).parents[2] / "cli"
_PROMPTS = {"ask", "ask_yes_or_no", "confirm"}
_DOCKER_PRUNE = "asks before an explicit prune, as Docker does"

MAY_PROMPT = {
    "consent.py": "offers to type --yes for a stop",
    "show/prompt.py": "implements the prompts",
    "commands/cluster/backup.py": "reads a passphrase",
    "commands/cluster/recover.py": "asks before an explicit recovery",
    "commands/cluster/remove.py": "asks before an explicit --delete-data, for which a script needs --yes",
    "commands/cluster/take_over.py": "asks before an explicit takeover, for which a script needs --yes",
    "commands/compose/lifecycle.py": "asks before an explicit `compose rm`, as Compose does",
    "commands/container/prune.py": _DOCKER_PRUNE,
    "commands/image/builder.py": _DOCKER_PRUNE,
    "commands/image/prune.py": _DOCKER_PRUNE,
    "commands/login.py": "reads a user name",
    "commands/network/manage.py": _DOCKER_PRUNE,
    "commands/registry/space.py": "asks before an explicit `registry gc`",
    "commands/swarm/rotation_access.py": "asks before an explicit `swarm ca --rotate` revokes the users' certificates",
    "commands/system/prune.py": _DOCKER_PRUNE,
    "commands/volume/manage.py": _DOCKER_PRUNE,
    "names/removal.py": "asks before an explicit removal by a short name, which a script cannot use",
    "provision/context_switch.py": "asks which context the user wants to be the current one",
    "provision/prompt.py": "asks before an explicit command changes the hosts that it names",
    "stack/confirm/target.py": "asks before an explicit `down` or `watch` on a remote target that it does not name",
    "stack/down/teardown.py": "asks before an explicit `down -v`",
}
# These modules detect a terminal, but do not prompt.
MAY_DETECT_TERMINAL = {
    "commands/compose/containers.py": "keeps a hint out of the output that a script parses",
    "commands/container/exec.py": "keeps a hint out of the output that a script parses, and attaches the terminal",
    "commands/stack/down.py": "decides whether an explicit `down -v` asks",
    "commands/system/inspect.py": "adds a hint to an error",
    "provision/remote.py": "connects to one host at a time if SSH can ask for a password or about a host key",
}


def _list_used_names(path: Path) -> set[str]:
    """Return what the module imports from cli/show/prompt.py. Any other way to prompt counts as `ask`."""
    names = set()
    for node in ast.walk(ast.parse(path.read_text())):
        if isinstance(node, ast.ImportFrom) and node.module == "cli.show.prompt":
            names.update(alias.name for alias in node.names)
        elif _prompts_directly(node):
            names.add("ask")
    return names


def _prompts_directly(node: ast.AST) -> bool:
    if isinstance(node, ast.ImportFrom):
        return node.module == "cli.show" and any(alias.name == "prompt" for alias in node.names)
    return isinstance(node, ast.Call) and ast.unparse(node.func) in ("input", "click.confirm", "click.prompt")


def test_only_the_listed_modules_prompt_or_detect_a_terminal() -> None:
    used = {str(path.relative_to(CLI)): _list_used_names(path) for path in CLI.rglob("*.py")}
    prompting = {module for module, names in used.items() if names & _PROMPTS}
    detecting = {module for module, names in used.items() if "is_interactive" in names}
    assert prompting == MAY_PROMPT.keys()
    assert detecting - prompting == MAY_DETECT_TERMINAL.keys()
