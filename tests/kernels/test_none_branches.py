"""The compiler leaves out the branches that a test for None rules out, and keeps all others."""

from typing import NamedTuple

import pytest

from k8slab.kernels._numba import sources, versions
lazy from k8slab.kernels._numba.dispatcher import Kernel


class Holder(NamedTuple):
    value: int | None


def test_editing_the_pass_invalidates_the_kernel_cache():
    files = sources.dependencies(sources._KERNELS / "utilization.py")
    assert "none_branches.py" in {file.name for file in files}


@pytest.mark.long
@pytest.mark.compiled
def test_branch_is_pruned_only_if_the_types_decide_it():
    if versions.is_newer_than_tested():
        pytest.skip("only the tested version of Numba has this pass")

    def field(holder):
        return -1 if holder.value is None else holder.value + 1  # None + 1 would not compile.

    def reassigned(value, clears):
        if clears:
            value = None
        return -1 if value is None else 1

    field, reassigned = (Kernel(function, {}, lambda arguments: None) for function in (field, reassigned))
    assert (field(Holder(None)), field(Holder(2))) == (-1, 3)
    assert (reassigned(5, True), reassigned(5, False)) == (-1, 1)
