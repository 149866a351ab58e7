"""Signatures are read without evaluating an annotation."""

import dataclasses
import functools

import pytest

from k8slab._signatures import annotation_texts, field_types, signature_of

EVALUATED = []


def noted(name):
    EVALUATED.append(name)
    return int


def plain(size: noted("size"), seed: Undefined = 1) -> noted("result"): ...  # noqa: F821


class Agent:
    gain: noted("gain") = 1.0

    def __init__(self, size: noted("size"), seed: Undefined = 1) -> noted("result"): ...  # noqa: F821
    def __call__(self, size: noted("size"), seed: Undefined = 1) -> noted("result"): ...  # noqa: F821

    @classmethod
    def made(cls, size: noted("size"), seed: Undefined = 1) -> noted("result"): ...  # noqa: F821


def with_first(first, size: noted("size"), seed: Undefined = 1) -> noted("result"): ...  # noqa: F821


CALLABLES = {
    "function": plain,
    "class": Agent,
    "object": Agent(1),
    "method": Agent(1).__call__,
    "class method": Agent.made,
    "partial": functools.partial(with_first, 0),
    "decorated": functools.wraps(plain)(lambda *args: None),
    "cached": functools.cache(plain),
}


@pytest.mark.parametrize("kind", CALLABLES)
def test_signature_has_texts_and_evaluates_nothing(kind):
    expected = """(size: "noted('size')", seed: 'Undefined' = 1) -> "noted('result')\""""
    assert str(signature_of(CALLABLES[kind])) == expected
    assert EVALUATED == []


def test_wrapper_has_its_own_signature_on_request():
    assert list(signature_of(CALLABLES["decorated"], follow_wrapped=False).parameters) == ["args"]


def test_built_in_function_has_its_signature():
    assert list(signature_of(divmod).parameters) == ["x", "y"]


def test_field_types_include_those_of_the_bases():
    class Learner(Agent):
        rate: float | None = None

    assert annotation_texts(Learner) == {"rate": "float | None"}
    assert field_types(Learner) == {"gain": "noted('gain')", "rate": "float | None"}
    assert EVALUATED == []


def test_dataclass_with_an_undefined_type_has_a_signature():
    @dataclasses.dataclass
    class Settings:
        weights: list[Undefined]  # noqa: F821

    assert signature_of(Settings).parameters["weights"].annotation == "list[Undefined]"
