"""Rules of the HorizontalPodAutoscaler (autoscaling/v2).

    values           API fields, and the autoscaler's view of a pod
    pod_groups       classification of pods as ready, unready, missing or ignored, and their requests
    proposals        the replica count proposed for one metric
    recommendations  recommendation history and stabilization windows
    rates            scaling rate limits and scale event history
    reconcile        one reconciliation and its status conditions

The threshold rule of the orchestration API is not an HPA. It is in domain/pod_autoscaling/threshold.py.
"""
