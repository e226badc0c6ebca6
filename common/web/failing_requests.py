"""Decides whether a route's requests mostly fail.

Each node applies the rule to its own requests, and lists the routes that it suspects in its description
(worker/proxy/failures). The leader then applies it to the requests of all nodes, and stores the result in the route's services
(manager/controllers/requests). While no route is suspected, nothing is sent or stored.
"""

from __future__ import annotations

from collections.abc import Collection

from common.protocol.wire import RequestCounts

ERROR_LOG_NAME = "web-errors.log"  # in each node's data directory
FAILING_SHARE = 0.5
RECOVERED_SHARE = 0.25  # lower, so that a route near the threshold does not alternate


def are_requests_failing(counts: Collection[RequestCounts], *, were_failing: bool, min_failures: int) -> bool:
    """Compare rates instead of totals, because each node's counts cover a different period."""
    failure_rate = sum(each.failed / each.seconds for each in counts)
    request_rate = sum((each.failed + each.succeeded) / each.seconds for each in counts)
    if were_failing:
        return failure_rate > RECOVERED_SHARE * request_rate
    return failure_rate > FAILING_SHARE * request_rate and sum(each.failed for each in counts) >= min_failures
