"""Memoized type resolution for operators and NumPy functions.

Without it, Numba tries each of an operator's dozens of overloads at every use of the operator.
"""

from typing import Any

from numba.core import types
from numba.core.targetconfig import ConfigStack
from numba.core.types.misc import unliteral
from numba.core.typing.context import Context


class CachingTypingContext(Context):
    """A Numba typing context that caches resolved calls."""

    def __init__(self, context: Context) -> None:
        # Share all state, so that a registration in either context applies to both.
        self.__dict__ = context.__dict__
        self.__dict__.setdefault("known_calls", {})

    def _resolve_user_function_type(self, func: Any, args: Any, kws: Any, literals: Any = None) -> Any:
        if kws or not isinstance(func, types.Function):
            return super()._resolve_user_function_type(func, args, kws, literals)
        nonliteral = tuple(unliteral(each) for each in args)
        # For scalar arguments, literal types do not change the result.
        args = nonliteral if all(isinstance(each, types.Number | types.Boolean) for each in nonliteral) else args
        key = (func, args, ConfigStack.top_or_none())
        if key not in self.known_calls:
            signature = super()._resolve_user_function_type(func, args, kws, literals)
            self.known_calls[key] = (signature, func.get_impl_key(signature))
        signature, implementation = self.known_calls[key]
        # A resolution under other flags may have stored another implementation.
        func._impl_keys[signature.args] = implementation  # type: ignore[attr-defined]
        return signature
