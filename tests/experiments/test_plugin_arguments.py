"""A custom plugin's arguments stay apart from the keys of its entry in a manifest."""

from dataclasses import replace

import numpy as np
import pytest

import k8slab
from k8slab.errors import InputError
from k8slab.experiments import manifest as manifests


class Constant:
    name = "constant"
    highest = 100.0

    def raw(self, decision):
        return np.zeros(len(decision.nodes))

    def normalize(self, raw, decision):
        return raw

    def arguments(self):
        return {"weight": 0.5, "name": "rack"}


def weighted(weight):
    return replace(k8slab.policy("best-fit"), name="mine", scores=((Constant(), weight),))


def test_arguments_do_not_replace_the_name_and_weight():
    entry = manifests.describe_policy(weighted(3))
    (score,) = entry["scores"]
    assert (score["name"], score["weight"], score["arguments"]) == ("constant", 3, Constant().arguments())
    assert manifests.policies({"policies": [entry]}, [weighted(3)])
    with pytest.raises(InputError, match="does not match the manifest"):
        manifests.policies({"policies": [entry]}, [weighted(4)])


def test_manifest_with_merged_arguments_still_matches():
    entry = manifests.describe_policy(weighted(3))
    entry["scores"] = [{"name": "rack", "weight": 0.5, "code_sha256": entry["scores"][0]["code_sha256"]}]
    assert manifests.policies({"policies": [entry]}, [weighted(3)])
