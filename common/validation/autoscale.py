"""Validates autoscaling rules."""

from __future__ import annotations

from urllib.parse import urlsplit

from common.errors import InvalidArgument
from common.model import Autoscale, ServiceSpec
from common.model.web import TLS_PASSTHROUGH
from common.notation.prometheus import parse_metric_selector
from common.specs.autoscale import is_per_task_metric, utilization_baseline
from common.web.service_routes import explicit_web_routes

MAX_TARGET_PERCENT = 10_000


def check_autoscale(spec: ServiceSpec) -> None:
    rule, mode = spec.autoscale, spec.mode
    if rule is None:
        return
    if mode.global_ or mode.replicated_job or mode.global_job:
        raise InvalidArgument("invalid autoscale: only replicated services can be autoscaled")
    if not 0 < rule.max >= rule.min:
        raise InvalidArgument(
            f"invalid autoscale: min={rule.min}, max={rule.max}: max must be at least 1 and not less than min"
        )
    if not (rule.cpu or rule.memory or rule.url or (rule.min, rule.max) == (0, 1)):
        raise InvalidArgument(
            "invalid autoscale: specify a utilization target, such as cpu=70% or memory=80%, or a metric url"
        )
    _check_custom_metric(spec, rule)
    _check_scale_to_zero(spec, rule)
    if max(rule.cpu, rule.memory) > MAX_TARGET_PERCENT:
        raise InvalidArgument(
            f"invalid autoscale: target {max(rule.cpu, rule.memory)}% exceeds the maximum of {MAX_TARGET_PERCENT}%"
        )
    if rule.memory and not utilization_baseline(spec.task_template)[1]:
        raise InvalidArgument(f"invalid autoscale: memory={rule.memory}% requires a memory reservation or limit")


def _check_scale_to_zero(spec: ServiceSpec, rule: Autoscale) -> None:
    if rule.min:
        return
    if not (rule.url or explicit_web_routes(spec)):
        raise InvalidArgument(
            "invalid autoscale: scaling to zero requires a metric url or a web route: add one or set min to 1"
        )
    if any(route.tls == TLS_PASSTHROUGH for route in explicit_web_routes(spec)):
        raise InvalidArgument(
            "invalid autoscale: connections with tls=passthrough cannot wake a service that is scaled to zero: set min to 1"
        )


def _check_custom_metric(spec: ServiceSpec, rule: Autoscale) -> None:
    if not rule.url:
        if rule.metric or rule.per_task:
            raise InvalidArgument("invalid autoscale: metric and per_task require a url")
        return
    host = _metric_host(rule)
    if rule.per_task <= 0:
        raise InvalidArgument("invalid autoscale: url requires a positive target value per task, such as per_task=20")
    if is_per_task_metric(rule):
        if not rule.min:
            raise InvalidArgument("invalid autoscale: a localhost url requires at least one running task: set min to 1")
    elif not (spec.task_template.networks or spec.networks):
        raise InvalidArgument(f"invalid autoscale: the service has no network: attach it to one that {host} is on")


def _metric_host(rule: Autoscale) -> str:
    """Validate the rule's URL and metric selector, and return the URL's host. Raises InvalidArgument."""
    try:
        url = urlsplit(rule.url)
        valid = url.scheme == "http" and url.username is None and url.port != 0
        if rule.metric:
            parse_metric_selector(rule.metric)
    except ValueError as error:
        raise InvalidArgument(f"invalid autoscale: {error}") from None
    if not valid or not url.hostname:
        raise InvalidArgument(f"invalid autoscale: {rule.url!r} is not a valid url: use http://SERVICE:PORT/PATH")
    return url.hostname
