"""Lists the findings and alerts of a view whose routes use no secrets."""

from common.model import Alert
from manager.controllers.notifications.alert_rules import build_alerts
from manager.findings.finder import Finder
from manager.findings.finding import Finding, Kind
from manager.store.base import StoreView


def list_findings(view: StoreView, *kinds: Kind, uses_raft: bool = True) -> list[Finding]:
    """Return the findings and the advice of these kinds, or of all kinds."""
    finder = Finder(view, None, lambda secret: secret, uses_raft=uses_raft)
    return [each for each in (*finder.check_all(), *finder.list_advice()) if not kinds or each.kind in kinds]


def list_alerts(view: StoreView, *kinds: Kind) -> list[Alert]:
    return [*build_alerts(list_findings(view, *kinds)).values()]
