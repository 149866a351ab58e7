# The exports of this module. `k8slab._lazy` reads this file, and imports each name on first use.

from k8slab.experiments.environments.autoscaling_env import AutoscalingEnv as AutoscalingEnv
from k8slab.experiments.environments.job_queue_env import JobQueueEnv as JobQueueEnv
from k8slab.experiments.environments.placement_env import PlacementEnv as PlacementEnv
from k8slab.experiments.environments.placement_env import PlacementVectorEnv as PlacementVectorEnv
