"""Keys by which equal parts of Kubernetes objects, such as the specs of one controller's pods, are converted once."""

import marshal
from collections.abc import Callable, Mapping
from hashlib import sha256
from typing import Any, Final

# Limits the memory for an input whose objects all differ.
_MAX_RESULTS: Final = 20_000


def fingerprint(value: Any) -> bytes:
    """Return bytes that are equal only for values with the same content, types and order of fields.

    They contain each string of the value in UTF-8.

    >>> fingerprint({"cpu": 1}) == fingerprint({"cpu": 1}), fingerprint({"cpu": 1}) == fingerprint({"cpu": True})
    (True, False)
    """
    try:
        return marshal.dumps(value, 2)  # Later formats depend on reference counts.
    except ValueError:  # It has a type that JSON lacks, such as a timestamp from YAML.
        return repr(_with_plain_mappings(value)).encode(errors="surrogatepass")


class ResultsByContent[T]:
    """Keeps the results of one conversion by the fingerprint of what it reads. The results must not be modified."""

    def __init__(self) -> None:
        self._results: dict[bytes, T] = {}

    def get(self, inputs: object, convert: Callable[[], T]) -> T:
        """Return the result for equal inputs, or else convert. An error is not kept, so it names the right object."""
        # A digest keeps neither the memory nor the secrets of the inputs.
        key = sha256(fingerprint(inputs)).digest()
        result = self._results.get(key)
        if result is None:
            if len(self._results) >= _MAX_RESULTS:
                self._results.clear()
            result = self._results[key] = convert()
        return result


def _with_plain_mappings(value: object) -> object:
    """Replace mappings with dicts, because the repr of another mapping need not show its content."""
    if value is None or type(value) is str:
        return value
    if isinstance(value, Mapping):
        return {key: _with_plain_mappings(field) for key, field in value.items()}
    if isinstance(value, list):
        return list(map(_with_plain_mappings, value))
    return tuple(map(_with_plain_mappings, value)) if isinstance(value, tuple) else value
