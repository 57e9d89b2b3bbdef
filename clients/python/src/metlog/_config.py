"""Reads and validates client configuration from keywords, a mapping, a file or the environment.

All metlog clients share these options and variables: see ``schemas/clients.md``.
"""

from __future__ import annotations

import _socket
import importlib
import ipaddress
import os
import re
import threading
from typing import Any, Dict, FrozenSet, Iterable, List, Mapping, NamedTuple, Optional, Tuple, Union

from . import _scope, _wire
from ._messages import VERSION
from ._outlet import Captured, Destination, is_socket
from ._severity import BY_WORD

#: Default capacity of the message queue, and of the statsd queue.
QUEUE_MESSAGES_DEFAULT = 10_000
#: The options that set timeouts.
TIMEOUTS = ("flush_timeout_ms", "exit_timeout_ms", "send_timeout_ms", "sampling_timeout_ms", "dns_timeout_ms")
#: The spellings of false.
FALSE_WORDS = ("false", "f", "off", "no", "0")
PORT_METLOG = 5565
PORT_STATSD = 8125
#: Bytes of a datagram that header and signature must leave for messages.
_BODY_BYTES_MIN = 128


class ConfigError(ValueError):
    """The configuration is invalid. The message names the option."""


class Filters(NamedTuple):
    """Which messages are sent. A message must pass all rules that are set; statsd values are not filtered."""

    severity_max: Optional[int] = None
    type_blacklist: FrozenSet[str] = frozenset()
    type_whitelist: FrozenSet[str] = frozenset()
    type_severity_max: Mapping[str, int] = {}

    def passes(self, type_name: str, severity: int) -> bool:
        """True if a message of this type and severity is sent."""
        if self.severity_max is not None and severity > self.severity_max:
            return False
        if type_name in self.type_blacklist or (self.type_whitelist and type_name not in self.type_whitelist):
            return False
        most = self.type_severity_max.get(type_name)
        return most is None or severity <= most


class Settings(NamedTuple):
    """A complete, validated configuration."""

    destinations: List[Destination]
    #: ``None``: statsd is off.
    statsd_destination: Optional[Destination]
    #: The configuration does not say ``statsd``, so the process-wide setting decides.
    follows_switch: bool
    #: Empty, or ends in a dot.
    statsd_prefix: str
    statsd_datagram_bytes: int
    logger: str
    #: Empty if the service names none.
    service_version: str
    #: What every message gets: the version, and the option ``fields``.
    fields: _scope.Shared
    severity: int
    type: str
    hostname: str
    datagram_bytes: int
    #: The limit for a datagram with a single message; at least ``datagram_bytes``.
    long_datagram_bytes: int
    queue_messages: int
    key: Optional[_wire.Key]
    disabled_timers: FrozenSet[str]
    filters: Filters
    #: The fraction of new traces to sample, or the URL of a sampling server.
    sampling: Union[float, str]
    #: "native" or "none".
    thread: str
    #: Timeouts, in seconds.
    flush_timeout: float
    exit_timeout: float
    sampling_timeout: float
    dns_timeout: float
    #: ``None``: the default for the kind of socket.
    send_timeout: Optional[float]


_FILTERS = ("severity_max", "type_blacklist", "type_whitelist", "type_severity_max")
KEYS = frozenset(
    (
        "destinations", "statsd", "statsd_destination", "statsd_prefix", "statsd_datagram_bytes", "logger", "severity",
        "type", "hostname", "datagram_bytes", "queue_messages", "queue_bytes", "key_id", "key", "disabled_timers",
        "service_version", "filters", "thread", "sampling", "host", "fields", *TIMEOUTS,
    )
)  # fmt: skip


def settings(given: Mapping[str, Any]) -> Settings:
    """Checks a configuration.

    Raises:
        ConfigError: if an option is invalid.
    """
    unknown = sorted(set(given) - KEYS)
    if unknown:
        raise ConfigError(f"`{unknown[0]}` is not a metlog option; the options are {', '.join(sorted(KEYS))}")
    get = given.get
    statsd_on = truth("statsd", get("statsd", True))
    datagram_bytes = _datagram("datagram_bytes", get("datagram_bytes"))
    host = _name("host", get("host") or "").strip()
    destinations = _destinations(given["destinations"] if "destinations" in given else _on_host(host, PORT_METLOG))
    statsd_destination = None
    if statsd_on:
        where = given["statsd_destination"] if "statsd_destination" in given else _statsd_default(host, destinations)
        statsd_destination = _destination("statsd_destination", where)
        # One variable must keep a laptop off the network, whatever else the application configures.
        if destinations and all(one.is_stderr for one in destinations) and is_socket(statsd_destination):
            statsd_destination = destinations[0]
    version = _name("service_version", get("service_version", ""))
    result = Settings(
        destinations=destinations,
        statsd_destination=statsd_destination,
        follows_switch="statsd" not in given,
        statsd_prefix=_prefix(get("statsd_prefix", "")),
        statsd_datagram_bytes=_datagram("statsd_datagram_bytes", get("statsd_datagram_bytes")),
        logger=_name("logger", get("logger", "")),
        service_version=version,
        fields=_scope.shared({VERSION: version, **fields(get("fields"))} if version else fields(get("fields"))),
        severity=_severity("severity", get("severity", 6)),
        type=_name("type", get("type", "metlog")),
        hostname=_name("hostname", get("hostname") or _hostname()),
        datagram_bytes=datagram_bytes,
        long_datagram_bytes=_wire.DATAGRAM_BYTES_MAX if get("datagram_bytes") is None else datagram_bytes,
        queue_messages=_queue(given),
        key=_key(get("key_id"), get("key")),
        disabled_timers=frozenset(_texts("disabled_timers", get("disabled_timers", ()))),
        filters=_filters(get("filters") or {}),
        sampling=_share("sampling", get("sampling", 1.0)),
        thread=_choice("thread", get("thread", "native"), ("native", "none")),
        flush_timeout=_seconds("flush_timeout_ms", get("flush_timeout_ms", 1_000)),
        exit_timeout=_seconds("exit_timeout_ms", get("exit_timeout_ms", 250)),
        sampling_timeout=_seconds("sampling_timeout_ms", get("sampling_timeout_ms", 2_000)),
        dns_timeout=_seconds("dns_timeout_ms", get("dns_timeout_ms", 1_000)),
        send_timeout=_seconds("send_timeout_ms", given["send_timeout_ms"]) if "send_timeout_ms" in given else None,
    )
    room = _wire.Datagrams(result.datagram_bytes, 0, 0, result.hostname, result.logger, result.key).body_bytes_max
    if room < _BODY_BYTES_MIN:
        least = result.datagram_bytes - room + _BODY_BYTES_MIN
        raise ConfigError(f"`datagram_bytes` must be at least {least} with this hostname, logger and key_id")
    return result


def from_toml(path: "str | os.PathLike[str]", section: str = "metlog") -> Dict[str, Any]:
    """Reads the ``[metlog]`` table of a TOML file. Needs Python 3.11 or ``tomli``.

    Raises:
        ConfigError: if the file is not TOML, or has no such table.
        OSError: if it cannot be read.
    """
    toml = _toml()
    with open(path, encoding="utf-8-sig", newline="") as file:
        try:
            document = toml.loads(file.read())
        except toml.TOMLDecodeError as error:
            raise ConfigError(f"{os.fspath(path)}: {error}") from error
    table = document.get(section)
    if not isinstance(table, dict):
        raise ConfigError(f"{os.fspath(path)}: there is no table [{section}]")
    return table


def _toml() -> Any:
    for name in ("tomllib", "tomli"):
        try:
            return importlib.import_module(name)
        except ImportError:
            continue
    raise ConfigError("reading TOML needs Python 3.11, or `pip install tomli`")


def from_ini(path: "str | os.PathLike[str]", section: str = "metlog") -> Dict[str, Any]:
    """Reads the ``[metlog]`` and ``[metlog:filters]`` sections of an INI file. Lists are separated by newlines or
    commas, and ``${NAME}`` expands from the environment.

    Raises:
        ConfigError: if there is no such section, or a variable is not set.
        OSError: if it cannot be read.
    """
    import configparser

    # An application's own sections may repeat a key, as OpenStack's do for a list.
    parser = configparser.RawConfigParser(strict=False)
    with open(path, encoding="utf-8-sig") as file:
        try:
            parser.read_file(file)
        except configparser.Error as error:
            raise ConfigError(f"{os.fspath(path)}: {error}") from error
    if not parser.has_section(section):
        raise ConfigError(f"{os.fspath(path)}: there is no section [{section}]")
    inherited = _inherited(parser.defaults())
    parser[parser.default_section].clear()
    found = {key: _expand(value) for key, value in {**inherited, **parser[section]}.items()}
    given = _from_texts(found)
    if parser.has_section(section + ":filters"):
        given["filters"] = {key: _expand(value) for key, value in parser.items(section + ":filters")}
    return given


def _inherited(defaults: Mapping[str, str]) -> Dict[str, str]:
    """Returns the options that metlog's section takes from ``[DEFAULT]``.

    A key that is no option shows that ``[DEFAULT]`` is the application's, whose ``host`` or ``key`` means something
    else. Only the flag ``statsd`` then applies.
    """
    is_ours = KEYS.issuperset(defaults)
    return {key: value for key, value in defaults.items() if is_ours or key == "statsd"}


def from_environment(environment: Optional[Mapping[str, str]] = None) -> Dict[str, Any]:
    """Reads the ``METLOG_<OPTION>`` variables that are not empty. That of ``destinations`` is singular."""
    environment = os.environ if environment is None else environment

    def read(keys: Iterable[str]) -> Dict[str, str]:
        names = {key: "METLOG_DESTINATION" if key == "destinations" else "METLOG_" + key.upper() for key in keys}
        return {key: environment[name] for key, name in names.items() if environment.get(name)}

    given = _from_texts(read(KEYS - {"filters"}))
    filters = read(_FILTERS)
    if filters:
        given["filters"] = filters
    return given


def _from_texts(found: Mapping[str, str]) -> Dict[str, Any]:
    """Splits list options. The others are parsed during validation."""
    lists = ("destinations", "disabled_timers")
    return {key: _split(value) if key in lists else value for key, value in found.items()}


def _split(text: str) -> List[str]:
    return [part.strip() for part in re.split(r"[,\n]", text) if part.strip()]


def _expand(text: str) -> str:
    def variable(match: "re.Match[str]") -> str:
        value = os.environ.get(match.group(1))
        if value is None:
            raise ConfigError(f"the variable {match.group(1)} is not set")
        return value

    return re.sub(r"\$\{([^}]+)\}", variable, text)


def _hostname() -> str:
    try:
        return _socket.gethostname() or "localhost"
    except OSError:
        return "localhost"


def _wrong(key: str, value: Any, expected: str) -> ConfigError:
    return ConfigError(f"`{key}` is {value!r}; expected {expected}")


def truth(key: str, value: Any) -> bool:
    """Reads a boolean option.

    Raises:
        ConfigError: if it is neither true nor false.
    """
    if isinstance(value, bool):
        return value
    word = str(value).strip().lower()
    if word in ("true", "t", "on", "yes", "1"):
        return True
    if word in FALSE_WORDS:
        return False
    raise _wrong(key, value, "true or false")


def _whole(key: str, value: Any) -> int:
    if isinstance(value, bool) or not re.fullmatch(r"\s*[0-9]+\s*", str(value)):
        raise _wrong(key, value, "a non-negative integer")
    return int(value)


def _seconds(key: str, milliseconds: Any) -> float:
    """Converts a timeout, capped so that locks and sockets accept it."""
    return min(_whole(key, milliseconds), int(threading.TIMEOUT_MAX)) / 1_000


def _severity(key: str, value: Any) -> int:
    word = str(int(value) if isinstance(value, int) and not isinstance(value, bool) else value).strip().lower()
    if re.fullmatch(r"0*[0-7]", word):
        return int(word)
    if word not in BY_WORD:
        raise _wrong(key, value, "0 to 7, or a word such as warning")
    return BY_WORD[word]


def _datagram(key: str, value: Any) -> int:
    number = _wire.DATAGRAM_BYTES_DEFAULT if value is None else _whole(key, value)
    if not _wire.DATAGRAM_BYTES_MIN <= number <= _wire.DATAGRAM_BYTES_MAX:
        raise _wrong(key, value, f"{_wire.DATAGRAM_BYTES_MIN} to {_wire.DATAGRAM_BYTES_MAX}")
    return number


def _queue(given: Mapping[str, Any]) -> int:
    """Accepts the other clients' ``queue_bytes`` too, at 100 bytes per message."""
    if "queue_messages" in given:
        number = _whole("queue_messages", given["queue_messages"])
    elif "queue_bytes" in given:
        number = _whole("queue_bytes", given["queue_bytes"]) // 100
    else:
        number = QUEUE_MESSAGES_DEFAULT
    if number < 4:
        raise ConfigError("`queue_messages` must be at least 4")
    return number


def _name(key: str, value: Any) -> str:
    if not isinstance(value, str):
        raise _wrong(key, value, "a string")
    if len(_wire.utf8(value)) > _wire.NAME_BYTES_MAX:
        raise ConfigError(f"`{key}` is longer than {_wire.NAME_BYTES_MAX} bytes")
    return value


def _prefix(value: Any) -> str:
    prefix = _name("statsd_prefix", value).rstrip(".")
    if re.search(r"[:|@#\s\x00-\x1f\x7f]", prefix):
        raise ConfigError("`statsd_prefix` must not contain `:`, `|`, `@`, `#`, whitespace or control characters")
    return prefix + "." if prefix else ""


def fields(value: Any) -> Dict[Any, Any]:
    """Reads the option ``fields``: a mapping, or a text such as ``env=prod,region=eu``.

    Raises:
        ConfigError: if it is neither.
    """
    if value is None or isinstance(value, Mapping):
        return dict(value or {})
    pairs = [pair.partition("=") for pair in _split(value)] if isinstance(value, str) else None
    if pairs is None or not all(key and equals for key, equals, _ in pairs):
        raise _wrong("fields", value, "a mapping, or pairs such as env=prod,region=eu")
    return {key.strip(): text.strip() for key, _, text in pairs}


def _texts(key: str, value: Any) -> List[str]:
    if isinstance(value, str):
        return _split(value)
    try:
        items = list(value)
    except TypeError:
        raise _wrong(key, value, "a list of strings") from None
    if not all(isinstance(item, str) for item in items):
        raise _wrong(key, value, "a list of strings")
    return items


def _destination(key: str, value: Any) -> Destination:
    try:
        return value if isinstance(value, Destination) else Destination(value)
    except ValueError as error:
        raise ConfigError(f"`{key}`: {error}") from None


def _on_host(host: str, port: int) -> Tuple[str, int]:
    """Returns a port of the option ``host``."""
    if re.fullmatch(r"[A-Za-z0-9_.-]*", host):
        return host or "127.0.0.1", port
    try:
        return str(ipaddress.IPv6Address(re.sub(r"^\[(.*)\]$", r"\1", host))), port
    except ValueError:
        advice = "for other ports, set `destinations` and `statsd_destination`"
        raise _wrong("host", host, f"a name or IP address without a port; {advice}") from None


def _statsd_default(host: str, destinations: List[Destination]) -> Tuple[str, int]:
    """The statsd port of the option ``host``, or else of the first host that gets the messages."""
    first = next((one.host for one in destinations if not one.is_jaeger), None)
    return (first, PORT_STATSD) if first and not host else _on_host(host, PORT_STATSD)


def _destinations(value: Any) -> List[Destination]:
    if isinstance(value, str):
        value = _split(value)
    elif isinstance(value, (Captured, Destination)) or (isinstance(value, tuple) and _is_address(value)):
        value = [value]
    elif not hasattr(value, "__iter__"):
        raise _wrong("destinations", value, "a list of addresses")
    return [_destination("destinations", item) for item in value]


def _is_address(value: Tuple[Any, ...]) -> bool:
    return len(value) == 2 and isinstance(value[0], str) and isinstance(value[1], int)


def _key(key_id: Any, secret: Any) -> Optional[_wire.Key]:
    if key_id is None and secret is None:
        return None
    if secret is None:
        raise ConfigError("`key_id` requires `key`")
    if key_id is None:
        raise ConfigError("`key` requires `key_id`")
    if not isinstance(secret, (str, bytes, bytearray)):
        raise ConfigError("`key` must be a string or bytes")  # bytes(5) would be a key of five zeros
    if isinstance(secret, str) and secret.startswith("hex:"):
        try:
            secret = bytes.fromhex(secret[4:])
        except ValueError:
            raise ConfigError("`key` is not hexadecimal after `hex:`") from None
    secret = _wire.utf8(secret) if isinstance(secret, str) else bytes(secret)
    if not secret:
        raise ConfigError("`key` must not be empty")
    return _wire.Key(_name("key_id", key_id), secret)


def _filters(given: Mapping[str, Any]) -> Filters:
    if not isinstance(given, Mapping):
        raise _wrong("filters", given, "a mapping")
    unknown = sorted(set(given) - set(_FILTERS))
    if unknown:
        raise ConfigError(f"`filters.{unknown[0]}` is not a filter; the filters are {', '.join(_FILTERS)}")
    by_type = given.get("type_severity_max") or {}
    if isinstance(by_type, str):
        rules = (rule.partition("=") for rule in _split(by_type))
        by_type = {type_name.strip(): severity for type_name, _, severity in rules}
    if not isinstance(by_type, Mapping):
        raise _wrong("filters.type_severity_max", by_type, "a mapping of types to severities")
    severity_max = given.get("severity_max")
    return Filters(
        severity_max=None if severity_max is None else _severity("filters.severity_max", severity_max),
        type_blacklist=frozenset(_texts("filters.type_blacklist", given.get("type_blacklist") or ())),
        type_whitelist=frozenset(_texts("filters.type_whitelist", given.get("type_whitelist") or ())),
        type_severity_max={key: _severity("filters.type_severity_max", value) for key, value in by_type.items()},
    )


def _share(key: str, value: Any) -> Union[float, str]:
    if isinstance(value, str) and re.fullmatch(r"http://([^/:\[\]]+|\[[0-9a-fA-F:]+\]):[0-9]{1,5}(/.*)?", value):
        return value
    try:
        number = float(value)
    except (TypeError, ValueError):
        number = -1.0
    if not 0.0 <= number <= 1.0:
        raise _wrong(key, value, "a number from 0 to 1, or http://host:port/sampling")
    return number


def _choice(key: str, value: Any, choices: Tuple[str, ...]) -> str:
    if value not in choices:
        raise _wrong(key, value, " or ".join(choices))
    return str(value)
