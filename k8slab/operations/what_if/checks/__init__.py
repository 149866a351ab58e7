"""Find the parts of a change that the simulation does not evaluate. An answer is ok only if there are none.

Each check adds to a `Report`, and `verdict` counts every notice that the change causes against the answer, unless its
code is listed there as evaluated. So a new kind, field or notice is unevaluated until someone lists it.

| Module | Checks |
|---|---|
| `applied_objects` | API versions, the fields of custom kinds, and updates of existing objects |
| `workloads` | Controllers that the API server refuses, and references to what the dump lacks |
| `components` | Autoscalers, schedulers and other controllers that a change installs or instructs |
| `object_quotas` | Quotas for storage and object counts |
| `affected_pods` | Queues, other schedulers and webhooks that act on the pods which the change creates |
| `pod_security` | The Pod Security Standards |

The checks for Kueue are `gating` and `changes` in `experiments.kueue`.
"""
