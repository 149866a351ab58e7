"""The JSON, YAML and TOML parser: accepted forms, limits and error messages."""

import traceback

import pandas as pd
import pytest

import k8slab
from k8slab.errors import InputError
from k8slab.files.documents import parse_documents, parse_json, parse_toml
from k8slab.limits import MAX_NESTING


def nested(levels):
    return "[" * levels + "]" * levels


def aliases(levels, width, form="[{}]"):
    lines = [f"a{n + 1}: &a{n + 1} " + form.format(",".join([f"*a{n}"] * width)) for n in range(levels)]
    return "\n".join(["a0: &a0 {x: 1}", *lines])


def message(parse, text):
    with pytest.raises(InputError) as caught:
        parse(text, "input")
    assert "hunter2" not in "".join(traceback.format_exception(caught.value))
    assert str(caught.value).startswith("input: ")
    assert "\n" not in str(caught.value)
    return str(caught.value)


@pytest.mark.parametrize(
    "text",
    [
        ' {"a": 1}{"a": 2}\n',
        '{"a": 1}\r\n---\r\n{"a": 2}',
        "{a: 1}\n---\n{a: 2}",
        '{"a": 1}\n---\na: 2',
        "# comment\n---\na: 1\n---\n# empty\n---\na: 2\n...\n",
    ],
)
def test_several_documents_are_read_in_order(text):
    assert parse_documents(text, "input") == [{"a": 1}, {"a": 2}]


def test_aliases_merges_and_timestamps_read_as_in_kubernetes():
    (found,) = parse_documents("a: &a {x: 2024-01-01, z: =}\nb: {<<: *a, z: 1.5}\nc: [" + "*a," * 5_000 + "]", "input")
    assert found["b"] == {"x": "2024-01-01", "z": 1.5}
    assert found["c"] == [{"x": "2024-01-01", "z": "="}] * 5_000


@pytest.mark.parametrize(
    ("parse", "write"),
    [
        (parse_json, nested),
        (parse_documents, nested),
        (parse_documents, lambda n: "a: " + nested(n - 1)),
        (parse_documents, lambda n: "- " * (n - 1) + "x"),
        (parse_documents, lambda n: aliases(min(n, 1_000) - 3, 1)),
        (parse_toml, lambda n: "a = " + nested(n - 1)),
        (parse_toml, lambda n: "a" + ".a" * (n - 2) + " = 1"),
        (parse_toml, lambda n: "[a" + ' . "a"' * (n - 2) + "]"),
    ],
)
def test_nesting_is_accepted_up_to_the_limit(parse, write):
    assert parse(write(MAX_NESTING), "input")
    for levels in (MAX_NESTING + 1, 200_000):
        assert "nesting exceeds the limit" in message(parse, write(levels))


@pytest.mark.parametrize(
    "text",
    [
        aliases(9, 9),
        aliases(7, 9, "{{<<: [{}]}}"),
        "\n---\n".join([aliases(5, 9)] * 20),
        "a: &a " + "x" * 100_000 + "\nb: [" + "*a," * 2_000 + "]",
    ],
    ids=["lists", "merges", "documents", "long text"],
)
def test_alias_expansion_is_limited(text):
    assert "aliases expand beyond the limit" in message(parse_documents, text)


@pytest.mark.parametrize("text", ["&a [*a]", "a: &a {b: [*a]}", "a: &a {<<: *a}"])
def test_self_reference_is_rejected(text):
    assert "alias to itself (at line 1" in message(parse_documents, text)


@pytest.mark.parametrize(
    ("parse", "text"),
    [
        *(
            (parse_documents, f"a: 1\nb: {value}")
            for value in (
                "hunter2: x",
                "!hunter2",
                "*hunter2",
                "!!int hunter2",
                "!!bool hunter2",
                "'hunter2",
                "@hunter2",
                "{{ hunter2 }}",
                "!!python/name:hunter2 ''",
                "!!binary hunter2",
                "!!int ''",
            )
        ),
        (parse_documents, '{"a":\n"hunter2'),
        (parse_documents, "kind: Pod\nkind: hunter2"),
        (parse_json, '{"a":\nhunter2}'),
        (parse_toml, "a = 1\nb = hunter2"),
    ],
)
def test_errors_give_the_position_but_not_the_content(parse, text):
    assert "at line 2, column" in message(parse, text)


def test_common_yaml_mistakes_get_a_remedy():
    assert "not tabs" in message(parse_documents, "a:\n\tb: 1")
    assert "helm template" in message(parse_documents, "a: {{ .Values.a }}")


def test_binary_content_and_huge_numbers_are_input_errors():
    assert "offset 3" in message(parse_documents, "a: \x00")
    assert "Unicode" in message(parse_json, b'{"a": "\xff"}')
    for parse, start in ((parse_json, ""), (parse_toml, "a = "), (parse_documents, "a: ")):
        assert "number" in message(parse, start + "9" * 5_000)


def test_object_that_is_not_a_file_is_an_input_error():
    with pytest.raises(InputError, match="has type Series; expected a path or an open file"):
        k8slab.Cluster.load(pd.Series(["n"]))
