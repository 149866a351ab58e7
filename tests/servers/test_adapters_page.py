"""Run the examples of docs/guides/adapters.md against real servers, one section at a time."""

import re

import pytest

from tests.support.documentation import ADAPTERS_PAGE, blocks, read, run_examples
from tests.support.servers.databases import SentinelGroup

pytestmark = pytest.mark.servers

# An example gets a server by reading one of these environment variables, which the named fixture supplies.
FIXTURES = {"DATABASE_URL": "postgres_url", "REDIS_URL": "redis_url", "PROMETHEUS_URL": "prometheus_url"}
FIXTURES |= {"REDIS_SERVICE": "service_url", "REDIS_SENTINELS": "sentinel_urls"}


@pytest.fixture
def sentinel_group(tmp_path_factory):
    with SentinelGroup(tmp_path_factory.mktemp("sentinel"), replicas=1, sentinels=1) as started:
        yield started


@pytest.fixture
def service_url(sentinel_group):
    return sentinel_group.url


@pytest.fixture
def sentinel_urls(sentinel_group):
    return " ".join(sentinel_group.sentinel_urls)


def examples_by_section():
    text = read(ADAPTERS_PAGE)
    headings = [(text.count("\n", 0, found.start()), found[1]) for found in re.finditer("^## (.*)$", text, re.M)]
    sections = {}
    for block in blocks(text):
        _, heading = max((line, heading) for line, heading in headings if line < block.line)
        sections.setdefault(heading, []).append(block)
    return {name: found for name, found in sections.items() if any(block.language == "python" for block in found)}


@pytest.mark.parametrize("section", examples_by_section())
def test_examples_print_the_output_shown(section, request, tmp_path, monkeypatch, capsys):
    examples = examples_by_section()[section]
    for variable, fixture in FIXTURES.items():
        monkeypatch.delenv(variable, raising=False)
        if any(variable in block.code for block in examples if block.language == "python"):
            monkeypatch.setenv(variable, request.getfixturevalue(fixture))
    run_examples(ADAPTERS_PAGE, examples, tmp_path, monkeypatch, capsys)
