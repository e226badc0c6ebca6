"""Validates autoscaling rules."""

from __future__ import annotations

from urllib.parse import urlsplit

from common.errors import Conflict, InvalidArgument
from common.model import Autoscale, Service, ServiceSpec
from common.model.web import TLS_PASSTHROUGH
from common.notation.prometheus import parse_selector
from common.web.service_routes import explicit_routes
from manager.state.scale import is_per_task_metric, utilization_baseline
from manager.state.slots import desired_replicas

MAX_TARGET_PERCENT = 10_000


def check_autoscale(spec: ServiceSpec) -> None:
    """Raise InvalidArgument if the service's autoscaling rule is invalid."""
    rule, mode = spec.autoscale, spec.mode
    if rule is None:
        return
    if mode.global_ or mode.replicated_job or mode.global_job:
        raise InvalidArgument(
            "invalid autoscale: only replicated services have a number of tasks that can follow the load"
        )
    if not 0 < rule.max >= rule.min:
        raise InvalidArgument(
            f"invalid autoscale: from {rule.min} to {rule.max} tasks: max is at least 1, and no less than min"
        )
    if not (rule.cpu or rule.memory or rule.url or (rule.min, rule.max) == (0, 1)):
        raise InvalidArgument(
            "invalid autoscale: say what tasks should use on average, as cpu=70% or memory=80%, or give a url"
        )
    _check_custom_metric(spec, rule)
    _check_scale_to_zero(spec, rule)
    if max(rule.cpu, rule.memory) > MAX_TARGET_PERCENT:
        raise InvalidArgument(f"invalid autoscale: {max(rule.cpu, rule.memory)}% is more than {MAX_TARGET_PERCENT}%")
    if rule.memory and not utilization_baseline(spec.task_template)[1]:
        raise InvalidArgument(
            f"invalid autoscale: memory={rule.memory}% of what? Tasks need a reservation of memory, or a limit"
        )


def _check_scale_to_zero(spec: ServiceSpec, rule: Autoscale) -> None:
    if rule.min:
        return
    if not (rule.url or explicit_routes(spec)):
        raise InvalidArgument(
            "invalid autoscale: without tasks, only a url or a web address can say when one is needed: set min to 1"
        )
    if any(route.tls == TLS_PASSTHROUGH for route in explicit_routes(spec)):
        raise InvalidArgument("invalid autoscale: connections with tls=passthrough bring no task back: set min to 1")


def _check_custom_metric(spec: ServiceSpec, rule: Autoscale) -> None:
    if not rule.url:
        if rule.metric or rule.per_task:
            raise InvalidArgument("invalid autoscale: a metric, or a number per task, needs the url that says it")
        return
    host = _metric_host(rule)
    if rule.per_task <= 0:
        raise InvalidArgument("invalid autoscale: say for how much of the number there is a task, as per_task=20")
    if is_per_task_metric(rule):
        if not rule.min:
            raise InvalidArgument("invalid autoscale: without tasks, none answers at localhost: set min to 1")
    elif not (spec.task_template.networks or spec.networks):
        raise InvalidArgument(f"invalid autoscale: {host} has to be on a network of the service: name one")


def _metric_host(rule: Autoscale) -> str:
    """Validate the rule's URL and metric selector, and return the URL's host. Raises InvalidArgument."""
    try:
        url = urlsplit(rule.url)
        valid = url.scheme == "http" and url.username is None and url.port != 0
        if rule.metric:
            parse_selector(rule.metric)
    except ValueError as error:
        raise InvalidArgument(f"invalid autoscale: {error}") from None
    if not valid or not url.hostname:
        raise InvalidArgument(f"invalid autoscale: {rule.url!r} is no address: write http://SERVICE:PORT/PATH")
    return url.hostname


def check_manual_scaling(service: Service, spec: ServiceSpec, version: int) -> None:
    """Raise Conflict if a client changes the replica count of an autoscaled service.
    A client whose version of the service predates the last scaling is only echoing a stale count, so it is not rejected.
    """
    rule = service.spec.autoscale
    if (
        rule
        and spec.autoscale
        and version > service.scaled_at
        and desired_replicas(spec.mode) != desired_replicas(service.spec.mode)
    ):
        raise Conflict(
            f"the number of tasks of service {spec.name} follows the load, from {rule.min} to {rule.max}: change these by "
            f"`shoal service update --autoscale min=N,max=N {spec.name}`, or end it by `--autoscale none`",
            ("service", service.id),
        )
