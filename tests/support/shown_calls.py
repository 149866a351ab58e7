"""The calls that the errors of readers show."""

import re
from ast import literal_eval

_ARGUMENT = r"(columns|units|where)=(\{[^{}]*\})"


def shown_calls(error):
    """Return the keyword arguments of each call in a message."""
    calls = re.finditer(rf"{_ARGUMENT}(?:, {_ARGUMENT})*", str(error))
    return [{name: literal_eval(value) for name, value in re.findall(_ARGUMENT, call[0])} for call in calls]
