"""Find the parts of a change that the simulation does not evaluate. An answer is ok only if there are none.

Each check adds to a `Report`, and `verdict` counts every notice that the change causes against the answer, unless its
code is listed there as evaluated. So a new kind, field or notice is unevaluated until someone lists it.

| Module | Checks |
|---|---|
| `applied_objects` | API versions, the fields of custom kinds, and updates of existing objects |
| `workloads` | Controllers and autoscalers that the API server refuses, and references to what the dump lacks |
| `resources`, `job_templates` | Its rules for requests and limits, and for the updates of Jobs |
| `components` | Autoscalers, schedulers and other controllers that a change installs or instructs |
| `containers` | Mounts without a volume, and amounts of memory without a unit |
| `resized_claims` | New sizes of existing claims |
| `object_quotas`, `object_counts` | Quotas for storage and object counts |
| `critical_pods` | The quota that GKE requires for the system priority classes |
| `blocking_budgets` | Budgets that block every later drain. These give findings instead of notices. |
| `affected_pods` | Queues, other schedulers and webhooks that act on the pods which the change creates |
| `pod_security` | The Pod Security Standards |
| `platforms` | Pods that land on another operating system or architecture, or on a virtual node. These are findings. |

The checks for Kueue are `gating` and `changes` in `experiments.kueue`.
"""
