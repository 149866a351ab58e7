"""The workloads whose replicas an autoscaler sets."""

from k8slab.domain.cluster.api_parsing import expect_list


def workloads_scaled_by(autoscaler: object) -> tuple[str, ...]:
    """Return the names in the `scaled_workloads` of a built-in autoscaler or of a custom controller."""
    declared = getattr(autoscaler, "scaled_workloads", ())
    if isinstance(declared, str):
        return (declared,)
    where = f"{type(autoscaler).__name__}.scaled_workloads"
    return expect_list(declared or (), where, "names of workloads", str)
