# The exports of this module. `k8slab._lazy` reads this file, and imports each name on first use.

from k8slab.analysis.frames import FRAMES as FRAMES
from k8slab.analysis.frames import Column as Column
from k8slab.analysis.frames import check_frame as check_frame
from k8slab.analysis.frames import describe as describe
from k8slab.analysis.measures.elasticity import Elasticity as Elasticity
from k8slab.analysis.measures.energy import Energy as Energy
from k8slab.analysis.measures.response_time import ResponseTime as ResponseTime
from k8slab.analysis.measures.traffic import Traffic as Traffic
from k8slab.analysis.utilization import imbalance_percent as imbalance_percent
from k8slab.analysis.utilization import stranded as stranded
from k8slab.analysis.utilization import utilization as utilization
from k8slab.analysis.utilization import utilization_over_time as utilization_over_time
from k8slab.analysis.utilization import utilization_quantiles as utilization_quantiles
