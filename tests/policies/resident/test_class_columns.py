"""The arrays of the resident pod classes grow together."""

import k8slab
from k8slab.domain.cluster.resources import ResourceSchema
from k8slab.policies.resident.pod_classes import ResidentClasses


def test_kernel_arrays_have_one_column_for_each_slot_as_the_slots_double():
    classes = ResidentClasses(k8slab.policy("kube-default"), ResourceSchema.of([]), [], topology=None, static=None)
    for number, slots in enumerate([1, 2, 4, 4, 8]):
        classes._numbers[number] = number
        classes._make_room()
        assert (len(classes.shape), classes.arrays.key.shape[1], classes.arrays.amount.shape[2]) == (slots,) * 3
