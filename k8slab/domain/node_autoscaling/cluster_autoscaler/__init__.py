"""The scale-up and scale-down rules of cluster-autoscaler, as pure functions and values.

backoff          exponential backoff of node groups after a failed scale-up
balancing        similar node groups, and the division of a scale-up among them
flags            the command line
limiter          limits on the number of nodes that one estimate may add
snapshot         scalar cluster snapshot and filters for the reference estimator
estimator        first-fit decreasing bin packing onto one node template
expanders        strategies that choose the node group to scale up
utilization      node utilization, as scale-down computes it
scale_down       scale-down eligibility and the minimum unneeded time
deletion_budget  limits on parallel node deletions
"""
