"""The layout of reports in Chromium."""

import pytest
from playwright.sync_api import expect

import k8slab
from tests.support.servers.browser import chromium

pytestmark = pytest.mark.servers
STYLE = "(one) => [getComputedStyle(one).color, parseFloat(getComputedStyle(one).fontSize)]"


@pytest.mark.usefixtures("undrawn")
def test_first_screen_of_a_what_if_has_the_verdict_and_the_remedy(tmp_path):
    cluster = k8slab.ClusterWhatIf(k8slab.datasets.example_snapshot(), progress=False)
    answers = cluster.add_nodes(1), cluster.drain(["data-a0", "data-a1"])
    assert [answer.verdict for answer in answers] == ["safe", "unsafe"]
    colors = set()
    with chromium() as browser, browser.new_page(viewport={"width": 1280, "height": 720}) as page:
        for answer in answers:
            page.goto(answer.to_html(tmp_path / "report.html").as_uri())
            expect(page.locator(".verdict")).to_be_in_viewport(ratio=1)
            expect(page.locator(".headline")).to_contain_text(answer.verdict.capitalize())
            color, size = page.locator(".headline").evaluate(STYLE)
            assert size > page.locator("body").evaluate(STYLE)[1]
            colors.add(color)
        remedy = answer.findings.query("fails")["remedy"].iloc[0]
        expect(page.locator(".verdict")).to_contain_text(f"Remedy: {remedy}")
    assert len(colors) == 2
