"""Analysis of results: tidy frames, plots and reports.

Importing this package loads neither matplotlib nor jinja2. The plot and report modules load them.
"""

from k8slab._lazy import lazy_exports

# Imported now, because the submodule of the same name would otherwise replace the function.
from k8slab.analysis.utilization import utilization as utilization

__all__, __getattr__, __dir__ = lazy_exports(__name__)
