"""k8slab: fast, exact Kubernetes scheduling experiments for notebooks and scripts.

    import k8slab
    cluster, workload = k8slab.datasets.openb()
    placement = k8slab.schedule(cluster, workload, policy="best-fit")
    k8slab.compare(cluster, workload).to_html("report.html")

Names are imported on first use, so `import k8slab` is fast.
"""

from k8slab import _compat
from k8slab._lazy import lazy_exports

__version__ = "0.18.0"

__all__, __getattr__, __dir__ = lazy_exports(__name__)
__all__.insert(0, "__version__")
_compat.install()
