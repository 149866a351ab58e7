"""Rewrite numbers and quantities as people type them ("2,5", "16 GB", "$0.20") in plain form.

Text that is not understood is returned unchanged, so that the strict parser that follows reports it as written.
"""

import re
from collections.abc import Iterable
from dataclasses import dataclass
from decimal import Decimal
from typing import Final

import numpy as np

from k8slab.domain.cluster.resources import CPU, is_gpu, unit_of
from k8slab.errors import InputError

NO_VALUE: Final = frozenset({"", "-", "–", "—", "n/a", "na", "none", "<none>", "null"})
CURRENCY: Final = r"us\$|[$€£¥₹]|usd|eur|gbp|chf|jpy|cny|inr|cad|aud"

_BYTE_UNITS: Final = dict.fromkeys(("b", "byte", "bytes"), "") | {
    prefix.lower() + ending: f"{prefix.upper()}i" if "i" in ending else prefix
    for prefix in "kMGTP"
    for ending in ("", "b", "byte", "bytes", "i", "ib")
}
_MILLI_UNITS: Final = dict.fromkeys(("m", "milli", "millis", "millicore", "millicores", "millicpu", "mcpu"), "m")
_CPU_UNITS: Final = _MILLI_UNITS | dict.fromkeys(("core", "cores", "cpu", "cpus", "vcpu", "vcpus", "vcores"), "")
_GPU_UNITS: Final = {"m": "m", "milli": "m", "gpu": "", "gpus": ""}
# Amounts in these units are whole numbers in practice, so "16,384" has a thousands separator.
SMALL_UNITS: Final = ("m", "k", "Ki", "M", "Mi")
_SPACES: Final = " \u00a0\u202f\u2009'’"
_QUANTITY: Final = re.compile(
    rf"([+-]?(?:[0-9.,][0-9.,{_SPACES}]{{0,40}})?[0-9](?:[eE][+-]?[0-9]{{1,2}})?)\s*([A-Za-z]*)"
)
_AMBIGUOUS: Final = re.compile(r"[+-]?[1-9][0-9]{0,2}([.,])[0-9]{3}")
_DECIMAL: Final = re.compile(r"[+-]?[0-9]*([.,])[0-9]+(?:[eE][+-]?[0-9]+)?")
_GROUPED: Final = re.compile(
    rf"([+-]?[1-9][0-9]{{0,2}}([.,{_SPACES}])[0-9]{{3}}(?:\2[0-9]{{3}})*)(?:(?!\2)[.,]([0-9]+))?"
)
# The hours in each period of a price. A month is a twelfth of 365 days, as in the price lists of cloud providers.
_PERIOD_HOURS: Final = {
    word: Decimal(seconds) / 3600
    for words, seconds in {
        "s sec second secondly": 1,
        "min minute minutely": 60,
        "h hr hour hourly": 3600,
        "day daily": 86_400,
        "week weekly": 604_800,
        "mo month monthly": 2_628_000,
        "yr year yearly annually": 31_536_000,
    }.items()
    for word in words.split()
}
_PRICE: Final = re.compile(
    rf"({CURRENCY})?\s?(.{{1,40}}?)\s?({CURRENCY})?(?:(?:\s?(?:/|per)\s?|\s(?=\w+ly))({'|'.join(_PERIOD_HOURS)}))?",
    re.IGNORECASE,
)


class AmbiguousCell(InputError):
    """A cell has two readings. The message gives the remedy, but not the position of the cell."""


def cell_text(value: object) -> str | None:
    """Return a cell as text, or None if it is missing.

    3.0 is "3", because pandas turns integers into floats next to a missing value. Booleans are spelled as in manifests.
    """
    text = str(value)
    if value is None or text == "<NA>" or value != value:  # NaN and NaT are not equal to themselves
        return None
    if isinstance(value, float) and value.is_integer():
        return str(int(value))
    return text.lower() if isinstance(value, bool | np.bool_) else text


def units_of(resource: str) -> dict[str, str]:
    """Map each lowercase unit that people write for a resource to its Kubernetes suffix."""
    if unit_of(resource) == "bytes":
        return _BYTE_UNITS
    return _CPU_UNITS if resource == CPU else _GPU_UNITS if is_gpu(resource) else {}


def split_price(text: str) -> tuple[str, str, Decimal | None]:
    """Return the number, the currency and the period in hours of a price. The last two may be absent.

    >>> split_price("$146 monthly"), split_price("0,20 €")
    (('146', 'USD', Decimal('730')), ('0,20', 'EUR', None))
    """
    match = _PRICE.fullmatch(text)
    if match is None:
        return text, "", None
    currency = (match[1] or match[3] or "").upper()
    currency = {"$": "USD", "US$": "USD", "€": "EUR", "£": "GBP"}.get(currency, currency)
    return match[2].strip(), currency, _PERIOD_HOURS.get((match[4] or "").lower())


@dataclass(frozen=True)
class NumberFormat:
    """How one table writes numbers.

    Attributes
    ----------
    decimal_mark : str
        "." or "," if the table's unambiguous cells agree on one, else "".
    separator : str
        The character between cells. Semicolons suggest a locale in which a point groups thousands.
    is_whole : bool
        Whether a fraction is unlikely in any cell.
    """

    decimal_mark: str = ""
    separator: str = ","
    is_whole: bool = False

    @classmethod
    def infer(cls, cells: Iterable[str], separator: str) -> NumberFormat:
        """Find the decimal mark from the cells that have only one reading."""
        marks = set()
        for cell in cells:
            match = _QUANTITY.search(cell) if "." in cell or "," in cell else None
            if match is None or _AMBIGUOUS.fullmatch(match[1]):
                continue
            if decimal := _DECIMAL.fullmatch(match[1]):
                marks.add(decimal[1])
            elif (grouped := _GROUPED.fullmatch(match[1])) and grouped[2] in ".,":
                marks.add("." if grouped[2] == "," else ",")
        return cls(marks.pop() if len(marks) == 1 else "", separator)

    def number(self, text: str, *, whole: bool = False) -> str:
        """Return a number with a decimal point and no thousands separators.

        Raises AmbiguousCell if "1,500" could be either 1.5 or 1500. `whole` says that a fraction is unlikely. Convert
        a cell only once: with decimal commas, "1,375" becomes "1.375", which would then become "1375".

        >>> NumberFormat().number("2,5"), NumberFormat().number("1.234,5")
        ('2.5', '1234.5')
        """
        text = text.strip().replace("−", "-")
        whole |= self.is_whole
        if match := _AMBIGUOUS.fullmatch(text):
            mark = match[1]
            fraction, thousands = text.replace(mark, "."), text.replace(mark, "")
            if self.decimal_mark not in ("", mark):
                return thousands
            if mark == ",":
                if self.decimal_mark or whole:
                    return fraction if self.decimal_mark else thousands
            elif self.separator == ";" and not self.decimal_mark:
                if whole:
                    return thousands
            elif not whole or self.separator not in (";", "\t"):
                return fraction
            raise AmbiguousCell(f"{text!r} is ambiguous. Write {thousands} or {text}0, whichever is meant.")
        if _DECIMAL.fullmatch(text):
            return text.replace(",", ".")
        if match := _GROUPED.fullmatch(text):
            return match[1].replace(match[2], "") + (f".{match[3]}" if match[3] else "")
        return text

    def quantity(self, text: str, resource: str, default_suffix: str = "") -> str:
        """Return a Kubernetes quantity. A cell's own unit takes precedence over `default_suffix`.

        >>> NumberFormat().quantity("1,5 GiB", "memory"), NumberFormat().quantity("16", "memory", "G")
        ('1.5Gi', '16G')
        """
        match = _QUANTITY.fullmatch(text.strip().removesuffix("."))
        if match is None:
            return text
        unit = match[2]
        # "m" and "M" keep their Kubernetes meanings, milli and mega.
        suffix = unit if unit in ("m", "M") else units_of(resource).get(unit.lower()) if unit else default_suffix
        if suffix is None:
            return text
        number = self.number(match[1], whole=suffix in SMALL_UNITS)
        try:
            value = Decimal(number)
        except ArithmeticError:
            return text
        return f"{value:f}{suffix}" if suffix and "e" in number.lower() else number + suffix
