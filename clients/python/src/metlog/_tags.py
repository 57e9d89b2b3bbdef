"""Formats tags as DogStatsD's section of a line, ``|#key:value,key:value``, and caches the sections.

The cache is a tree with two levels for each tag. A node holds the section of the tags that lead to it::

    tree["region"]["eu"]["status"][200][None] == "|#region:eu,status:200"

Only an exact ``str``, or as a value an exact ``int``, may be looked up: ``True`` equals 1, a subclass of ``str`` may
equal any text, and other objects can change. A node is complete before it is linked, and its section never changes,
so threads, signal handlers and forks need no lock.
"""

from __future__ import annotations

import re
from collections import abc
from typing import Any, Dict, Union

from ._values import as_text

#: The longest section in the tree.
CACHED_CHARACTERS_MAX = 400
#: The tree is emptied when it has this many nodes.
NODES_MAX = 8_192

_SPECIAL_IN_VALUE = re.compile(r"[|,#\x00-\x1f\x7f]")
_SPECIAL_IN_KEY = re.compile(r"[:=|,#\x00-\x1f\x7f]")
#: Stands for the key of a tag that is given as one string, such as ``region:eu``.
_WHOLE = object()
_NO_VALUES: Dict[Any, Any] = {}

tree: Dict[Any, Any] = {}
_nodes = 0


def section(tags: Any, characters_max: int) -> str:
    """Without tags, the section is empty. A tag whose value is ``None`` is left out. Stops at the first tag that makes
    the section longer than ``characters_max``."""
    kind = type(tags)
    if kind is not list and kind is not tuple:
        is_mapping = kind is dict or isinstance(tags, abc.Mapping)
        tags = tags.items() if is_mapping else [tags] if isinstance(tags, str) else tags

    node, text = tree, ""
    for tag in tags:
        if type(tag) is not str and isinstance(tag, (tuple, list)):
            key, value = tag
            if value is None:
                continue
            if type(key) is not str:
                key = as_text(key)
            if type(value) is not str and not (type(value) is int and value.bit_length() <= 64):
                value = as_text(value)
        else:
            key, value = _WHOLE, tag if type(tag) is str else as_text(tag)
            if not value:
                continue
        node = node.get(key, _NO_VALUES).get(value) or _add(node, text, key, value)
        text = node[None]
        if len(text) > characters_max:
            break
    return text


def _add(parent: Dict[Any, Any], before: str, key: Any, value: Union[str, int]) -> Dict[Any, Any]:
    """Makes the node of one more tag. ``before`` is the section of ``parent``."""
    global _nodes
    tag = _SPECIAL_IN_VALUE.sub("_", value) if type(value) is str else str(value)
    if key is not _WHOLE:
        tag = f"{key if key.isidentifier() else _SPECIAL_IN_KEY.sub('_', key)}:{tag}"
    text = f"{before},{tag}" if before else f"|#{tag}"
    node = {None: text}

    if len(text) <= CACHED_CHARACTERS_MAX:
        parent.setdefault(key, {})[value] = node
        _nodes += 1
        if _nodes >= NODES_MAX:
            _nodes = 0
            tree.clear()
    return node
