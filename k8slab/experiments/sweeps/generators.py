"""Refuse a run that draws from a random generator which was made outside the sweep's function.

Each worker has a copy of such a generator, and each run has a copy of one in a user's object. Different seeds would
then repeat the same draws. The watch finds the generators that the function can reach, and compares their states.
"""

import gc
import pickle
import sys
from collections import deque
from collections.abc import Callable, Iterator, Mapping
from types import FunctionType, ModuleType
from typing import Any, Final, NamedTuple

import numpy as np

from k8slab._user_code.fingerprint import SCALARS
from k8slab._user_code.global_draws import PythonGenerator, is_global_generator
from k8slab._user_code.named_values import name_use
from k8slab._user_code.random_use import reachable_functions
from k8slab._user_code.source_code import values_read
from k8slab._user_code.user_values import code_in, is_long, is_users
from k8slab.errors import InputError
lazy from k8slab.domain.stream_seed import StreamSeed

# Any seed would do that a run is unlikely to choose itself.
_OTHER_SEED: Final = 0x5EED_CAFE


class _Watched(NamedTuple):
    """A generator with its `_state` at the start of a run.

    label  : where the function finds it, for the message
    origin : the user's own generator, of which `generator` may be a copy
    """

    label: str
    generator: Any
    state: Any
    origin: Any

    @property
    def has_advanced(self) -> bool:
        return bool(_state(self.generator) != self.state)


class GeneratorWatch:
    """The generators that some values lead to, in one process.

    roots : the values, by their label
    """

    def __init__(self, roots: Mapping[str, Any]) -> None:
        self._roots = roots
        self._long_data: dict[int, Any] = {}
        self._originals = list(_generators_in(roots, self._long_data))
        # A new generator under another label needs a repetition of the run. One in a log does not.
        use = name_use(reachable_functions(code_in(roots)))
        self._labels = {watched.label for watched in self._originals} | set(map(repr, use.written - use.read))
        # By id, the generators that the function seeds itself before it draws, which is harmless.
        self._seeded: dict[int, Any] = {}

    def begin(self) -> RunGenerators:
        """Return the generators to watch in one run."""
        return RunGenerators(self._originals)

    def check(self, run: RunGenerators, repeat: Callable[[], object]) -> None:
        """Raise InputError if a finished run has advanced a generator. `repeat` calls the run's function again."""
        advanced = run.advanced()
        if not advanced:
            return
        for watched in advanced:
            if _seed_method(watched.generator) is None:
                raise _refusal(watched.label)
        # If the run has seeded the generators, it ends in the same states again, whichever states it begins with.
        ends = [watched._replace(state=_state(watched.generator)) for watched in advanced]
        for watched in advanced:
            getattr(watched.generator, _seed_method(watched.generator) or "")(_OTHER_SEED)
        repeat()
        _refuse_advanced(ends)
        self._seeded |= {id(watched.origin): watched.origin for watched in advanced}
        self._originals = [watched for watched in self._originals if id(watched.origin) not in self._seeded]

    def search_again(self, repeat: Callable[[], object]) -> None:
        """Also watch the generators that runs have left behind, as in a cache or in a module that they imported."""
        known = {id(watched.generator): watched for watched in self._originals}
        found = [
            item for item in _generators_in(self._roots, self._long_data) if id(item.generator) not in self._seeded
        ]
        # Another thread's run may have advanced a known generator, so that keeps its earlier state.
        self._originals = [known.get(id(watched.generator), watched) for watched in found]
        new = [watched for watched in found if watched.label not in self._labels]
        self._labels |= {watched.label for watched in new}
        if new:  # This worker may make no further run, so only a repetition can show whether runs draw from them.
            repeat()
            _refuse_advanced(new)


class RunGenerators:
    """The user's generators, and the copies that one run has made of them."""

    def __init__(self, originals: list[_Watched]) -> None:
        self._watched = {id(watched.generator): watched for watched in originals}

    def __bool__(self) -> bool:
        return bool(self._watched)

    def follow(self, memo: dict[int, Any]) -> None:
        """Also watch the copies in a memo of `deepcopy`. A generator that the run has seeded is no longer the same."""
        for key in memo.keys() & self._watched.keys():
            copied = self._watched[key]._replace(generator=memo[key])
            if id(copied.generator) not in self._watched and not copied.has_advanced:
                self._watched[id(copied.generator)] = copied

    def advanced(self) -> list[_Watched]:
        """Return the generators that no longer have their state of the start."""
        return [watched for watched in self._watched.values() if watched.has_advanced]


def _refuse_advanced(generators: list[_Watched]) -> None:
    for watched in generators:
        if watched.has_advanced:
            raise _refusal(watched.label)


def _refusal(label: str) -> InputError:
    return InputError(
        f"a run draws from a random generator in {label}, which was made outside the sweep's function, so its numbers "
        "would depend on the workers or repeat across seeds. Make the generator inside the function, with "
        "np.random.default_rng(seed). A plugin can take the input `rng`, and a controller can use `cluster.rng`"
    )


def _generators_in(roots: Mapping[str, Any], long_data: dict[int, Any]) -> Iterator[_Watched]:
    """Yield the generators that some values refer to, each under the variable that is nearest to it.

    long_data : by id, the long collections of numbers and texts, which only the first search reads. It adds to them
    """
    seen = dict(long_data)  # It keeps the values, so that their ids are not reused.
    pending = deque((label, [value]) for label, value in roots.items())
    while pending:
        label, values = pending.popleft()
        kinds = _object_classes(values)
        new = {id(value): value for value in values if type(value) in kinds and id(value) not in seen} if kinds else {}
        seen |= new
        holders = []
        for value in new.values():
            if type(value) in (list, tuple, dict):
                if is_long(value) and not _object_classes(gc.get_referents(value)):
                    long_data[id(value)] = value
                else:
                    holders.append(value)
            elif _is_generator(value):
                if _is_users_generator(value):
                    yield _Watched(label, value, _state(value), value)
                # `Generator.spawn` advances only the seed sequence.
                holders += [[value.seed_seq]] if isinstance(value, np.random.BitGenerator) else []
            elif isinstance(value, FunctionType) and is_users(value):
                pending += [(repr(name), [item]) for name, item in values_read(value).items()]
                parts = [value.__defaults__, value.__kwdefaults__, vars(value)]
                pending.append((f"a default or an attribute of {value.__name__}", parts))
            else:
                holders += _holders_in(value)
        if holders:
            pending.append((label, gc.get_referents(*holders)))


def _object_classes(values: list[Any]) -> set[type]:
    """Return the classes of the values that are neither numbers nor texts."""
    return {kind for kind in set(map(type, values)) if not issubclass(kind, SCALARS)}


def _holders_in(value: Any) -> list[Any]:
    """Return the objects whose references lead on from a value. The code and the modules of libraries lead nowhere."""
    module = type(value).__module__
    if isinstance(value, FunctionType):
        return list(value.__closure__ or ())
    if isinstance(value, type):
        return [dict(vars(value)), value.__bases__] if is_users(value) else []
    if isinstance(value, ModuleType) or str(module).startswith("k8slab.datasets."):
        return []
    if str(module).startswith("numba."):
        return [[getattr(value, "__dict__", {}).get("py_func")]]
    if isinstance(value, np.ndarray):
        return [value.ravel().tolist()] if value.dtype == object else []
    return [value]


def _is_generator(value: Any) -> bool:
    """Return whether a value has a state that draws advance. A NumPy `Generator` keeps it in its bit generator."""
    kinds = PythonGenerator, np.random.BitGenerator, np.random.RandomState, np.random.SeedSequence
    return issubclass(type(value), (*kinds, getattr(sys.modules.get("torch"), "Generator", ())))


def _is_users_generator(generator: Any) -> bool:
    """Leave out the global generators, which no worker copies, and those that k8slab derives from a seed."""
    if isinstance(getattr(generator, "seed_seq", generator), StreamSeed):
        return False
    of_torch = getattr(sys.modules.get("torch"), "default_generator", None)
    return not is_global_generator(generator) and generator is not of_torch


def _state(generator: Any) -> Any:
    """Return a value that is equal for equal states."""
    match generator:
        case PythonGenerator():
            return PythonGenerator.getstate(generator)  # `SystemRandom` refuses this call, and never advances.
        case np.random.SeedSequence():
            return generator.n_children_spawned
        case np.random.BitGenerator():
            return pickle.dumps(generator.state)
        case np.random.RandomState():
            return pickle.dumps(generator.get_state(legacy=False))
    return generator.get_state().numpy().tobytes()  # PyTorch


def _seed_method(generator: Any) -> str | None:
    """Name the method that seeds a generator in place, if it has one."""
    return next((name for name in ("manual_seed", "seed") if hasattr(generator, name)), None)
