"""A PasteDeploy filter for OpenStack services: one section in ``api-paste.ini`` traces every request.

::

    [filter:metlog]
    paste.filter_factory = metlog.paste:factory
    service_name = nova-api

It accepts the options of ``metlog.init``, and those of ``openstack_opentracing``, which it replaces:
``config.local_agent.reporting_host`` and ``reporting_port`` (a Jaeger agent's UDP address), ``sampling_host`` and
``sampling_port`` (the sampling server), ``service_name``, ``config.logging`` and ``validate``.
``x-openstack-request-id`` is recorded as the attribute ``openstack.request_id``.

``hooks = requests, sqlalchemy`` (or ``all``) traces outgoing calls: see :mod:`metlog.hooks`.
``propagation = w3c, jaeger`` selects the headers that they carry.
``hmac_keys = SECRET_KEY`` accepts osprofiler traces signed with one of these keys.

No new trace is sampled until the sampling server answers. No thread or socket exists before the first request, so
it is safe to fork after loading the pipeline.
"""

from __future__ import annotations

import logging
from typing import Any, Callable, Dict, Iterable, List, Mapping

from . import _switch, hooks, openstack, wsgi
from ._client import Client, follower
from ._config import KEYS, truth
from ._spans import Span

_OLD = "config.local_agent."
#: Options that may also come from ``[DEFAULT]``.
_KEYS = ("destinations", "statsd", "statsd_destination", "statsd_prefix", "sampling", "key_id", "key", "hostname")
_OWN = ("hooks", "hmac_keys", "propagation")
_IGNORED = ("validate", "paste.filter_factory", "use")
_LOGGER = logging.getLogger("metlog.paste")


def factory(global_conf: Mapping[str, str], **local_conf: str) -> Callable[[Any], "Filter"]:
    """PasteDeploy's ``paste.filter_factory``. Logs a warning for unknown options."""
    config = settings(global_conf, local_conf)
    own = options(global_conf, local_conf)

    def filtering(app: Any) -> Filter:
        return Filter(app, config, **own)

    return filtering


def options(global_conf: Mapping[str, str], local_conf: Mapping[str, str], **otherwise: str) -> Dict[str, str]:
    """Returns the options that belong to :class:`Filter` rather than ``metlog.init``."""
    return {key: local_conf.get(key, global_conf.get(key, otherwise.get(key, ""))) for key in _OWN}


def settings(global_conf: Mapping[str, str], local_conf: Mapping[str, str]) -> Dict[str, Any]:
    """Translates paste's string options, including ``[DEFAULT]``, into a client configuration."""

    def get(key: str, otherwise: Any = None) -> Any:
        return local_conf.get(key, global_conf.get(key, otherwise))

    known = {*KEYS, *_IGNORED, *_OWN, "service_name", "config.logging"}
    known.update(_OLD + name for name in ("reporting_host", "reporting_port", "sampling_host", "sampling_port"))
    for key in sorted(set(local_conf) - known):
        _LOGGER.warning("ignoring unknown filter option `%s`", key)
    config = {key: get(key) for key in _KEYS if get(key) is not None}
    config.update({key: value for key, value in local_conf.items() if key in KEYS})
    if "statsd" in config:
        _switch.turn("paste", truth("statsd", config["statsd"]))
    config["logger"] = get("service_name", config.get("logger", ""))
    if get(_OLD + "reporting_host") is not None or get(_OLD + "reporting_port") is not None:
        agent = f"jaeger:{get(_OLD + 'reporting_host', '127.0.0.1')}:{get(_OLD + 'reporting_port', '6831')}"
        config.setdefault("destinations", [agent])
        config.setdefault("statsd", False)
    if "sampling" not in config:
        host, port = get(_OLD + "sampling_host", "127.0.0.1"), get(_OLD + "sampling_port", "5778")
        config["sampling"] = f"http://{host}:{port}/sampling"
    if is_true(get("config.logging", "false")):
        _LOGGER.setLevel(logging.INFO)
        default = f"{config.get('host') or '127.0.0.1'}:5565"
        _LOGGER.info("tracing `%s` to %s", config["logger"], config.get("destinations", default))
    return config


def is_true(word: Any) -> bool:
    """Parses a boolean option. Unlike ``bool``, treats "False" as false."""
    return str(word).strip().lower() in ("true", "t", "on", "yes", "1")


class Filter(wsgi.Middleware):
    """Traces requests, with a client of its own."""

    response_attributes = (("x-openstack-request-id", "openstack.request_id"),)

    def __init__(
        self,
        app: Callable[..., Iterable[bytes]],
        config: Mapping[str, Any],
        hooks: str = "",
        hmac_keys: str = "",
        propagation: str = "",
    ) -> None:
        """``config`` is as for ``metlog.init``. The other options are comma-separated lists.

        Raises:
            ValueError: for an unknown hook or format.
        """
        client = follower(config)
        super().__init__(app, client, "http", openstack.signed(hmac_keys.split(",")) if hmac_keys.strip() else None)
        _install(_names(hooks), _names(propagation) or ["w3c"], client)

    def describe(self, span: Span, environ: "dict[str, Any]") -> None:
        """Adds the request IDs assigned by ``oslo.middleware``."""
        known = {key for key, _ in span._attributes}
        for key, value in openstack.request_ids(environ):
            if key not in known:
                span.set(key, value)


def _names(text: str) -> "List[str]":
    return [name.strip() for name in text.split(",") if name.strip()]


def _install(names: "List[str]", formats: "List[str]", client: Client) -> None:
    if names and names != ["none"]:
        hooks.install(*(() if names == ["all"] else names), client=client, formats=formats)
