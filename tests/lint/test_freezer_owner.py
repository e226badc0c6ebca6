"""Checks that only the freezer module freezes and thaws containers, because any other thaw could resume a fenced writer."""

import re
from pathlib import Path

WORKER = Path(__file__).parents[2] / "worker"
_FREEZER_CALL = re.compile(r'(?<!gc)\.(freeze|poll_freeze|thaw)\(|run_checked\("(pause|resume)"')


def test_only_the_freezer_module_freezes_and_thaws() -> None:
    callers = {str(path.relative_to(WORKER)) for path in WORKER.rglob("*.py") if _FREEZER_CALL.search(path.read_text())}
    assert callers == {"engine/lifecycle/freezer.py", "runtime/cgroups.py"}
