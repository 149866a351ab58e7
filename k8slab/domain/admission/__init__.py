"""Admission rules for a namespace: ResourceQuota and LimitRange.

    resource_lists  arithmetic on resource lists
    pods            a pod's total requests and limits
    scopes          quota scopes
    usage           an object's quota usage
    quota           quota admission
    limit_range     defaults and bounds for containers, pods and claims

Amounts are exact: Fractions, as returned by `units.parse_quantity`, or ints.
"""
