"""Parse JSON, YAML and TOML text within the limits of `k8slab.limits`.

Every failure is a one-line InputError with the source and, where known, the position.
Messages never quote values, because manifests can contain secrets.
"""

import gc
import json
import re
import tomllib
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Final

from k8slab.errors import InputError
from k8slab.limits import MAX_NESTING
lazy from k8slab.files.yaml_loader import load_yaml

_JSON_START: Final = re.compile(r"\s*+[{\[]")
_JSON_SEPARATOR: Final = re.compile(r"(?:\s++|^---(?!\S))*+", re.MULTILINE)
# Retrying a large, truncated JSON dump as YAML would delay the error by minutes.
_MAX_YAML_RETRY_CHARS: Final = 2**20
# tomllib needs quadratic time and memory for a dotted key, so long ones are rejected before parsing.
_LONG_DOTTED_KEY: Final = re.compile(
    rf"""(?:\.[ \t]*+(?:[\w-]++|"(?:[^"\\\n]|\\.)*+"|'[^'\n]*+')[ \t]*+){{{MAX_NESTING}}}"""
)


def parse_documents(text: str, origin: str) -> list[Any]:
    r"""Parse JSON or YAML text that holds any number of documents.

    Parameters
    ----------
    text : str
        Concatenated JSON values or YAML documents. The content determines the format.
    origin : str
        The name of the source, for error messages.

    Returns
    -------
    list
        The documents, without empty ones.

    Examples
    --------
    >>> parse_documents('{"a": 1} {"a": 2}', "x") == parse_documents("a: 1\n---\n---\na: 2", "x")
    True
    """
    if not _JSON_START.match(text):
        return _parse_yaml(text, origin)
    try:
        with parse_errors(origin, "JSON"):
            return [check_depth(document) for document in _json_values(text) if document is not None]
    except InputError as json_error:
        if len(text) > _MAX_YAML_RETRY_CHARS:
            raise
        try:
            return _parse_yaml(text, origin)  # YAML in flow style also starts with a bracket.
        except InputError:
            raise json_error from None


def parse_json(text: str | bytes, origin: str) -> Any:
    """Parse exactly one JSON value.

    Parameters
    ----------
    text : str or bytes
        The JSON text.
    origin : str
        The name of the source, for error messages.
    """
    with parse_errors(origin, "JSON"):
        return check_depth(json.loads(text))


def parse_toml(text: str, origin: str) -> dict[str, Any]:
    """Parse a TOML document.

    Parameters
    ----------
    text : str
        The TOML text.
    origin : str
        The name of the source, for error messages.
    """
    with parse_errors(origin, "TOML"):
        if _LONG_DOTTED_KEY.search(text):
            raise RecursionError
        table: dict[str, Any] = check_depth(tomllib.loads(text))
        return table


def _parse_yaml(text: str, origin: str) -> list[Any]:
    with parse_errors(origin, "YAML"):
        return load_yaml(text, origin)


def _json_values(text: str) -> Iterator[Any]:
    decoder, position = json.JSONDecoder(), 0
    while (separator := _JSON_SEPARATOR.match(text, position)) and separator.end() < len(text):
        value, position = decoder.raw_decode(text, separator.end())
        yield value


def check_depth(document: Any) -> Any:
    """Return a tree of dicts and lists, or raise RecursionError if it is nested too deeply."""
    level = [document]
    for _ in range(MAX_NESTING):
        # Collects the children of a whole level in C. A Python loop would cost more than the parsing.
        level = gc.get_referents(*level)
        if not level:
            return document
    raise RecursionError


def json_error_text(message: str, line: int, column: int, at_end: bool) -> str:
    """Word a message of the JSON decoder for users."""
    problem = message.removesuffix(" at").removesuffix(" starting")
    hint = ". The file may be truncated." if at_end or problem.startswith("Unterminated") else ""
    return f"not JSON: {problem} (at line {line}, column {column}){hint}"


@contextmanager
def parse_errors(origin: str, language: str) -> Iterator[None]:
    """Convert a parser's exception to InputError, unchained because the original may quote the text."""
    try:
        yield
    except InputError:
        raise
    except RecursionError:
        raise InputError(f"{origin}: nesting exceeds the limit of {MAX_NESTING} levels") from None
    except json.JSONDecodeError as error:
        text = json_error_text(error.msg, error.lineno, error.colno, error.pos >= len(error.doc))
        raise InputError(f"{origin}: {text}") from None
    except tomllib.TOMLDecodeError as error:
        raise InputError(f"{origin}: not TOML: {error}") from None
    except UnicodeError:
        raise InputError(f"{origin}: not {language}: the content is not valid Unicode text") from None
    except ValueError:
        raise InputError(f"{origin}: not {language}: a number has too many digits") from None
