"""Calling Python and compiled plugins from a kernel, by the address of a C function.

An address is an integer, so a NamedTuple can hold it without making the dispatch of each call slower.
"""

from typing import Any

from k8slab.kernels._numba.deferred import intrinsic, ir, types


@intrinsic
def call_address(typing: Any, address: Any) -> Any:
    """Call a C function that has no arguments and no result."""

    def generate(context: Any, builder: Any, signature: Any, args: Any) -> Any:
        kind = ir.FunctionType(ir.VoidType(), [])
        builder.call(builder.inttoptr(args[0], kind.as_pointer()), [])
        return context.get_dummy_value()

    return types.void(types.int64), generate


@intrinsic
def call_plugin(
    typing: Any,
    address: Any,
    nodes: Any,
    gpus: Any,
    pods: Any,
    rows: Any,
    parameters: Any,
    out: Any,
    node: Any,
    pod: Any,
    count: Any,
    first: Any,
) -> Any:
    """Call a callback on C-contiguous arrays. See `kernels.scheduling.node_plugins.NodePlugins` for their shapes.

    If `node` is -1, the callback writes its results for `pod` on the first `count` nodes to `out`. If `pod` is -1, it
    writes its results for the first `count` pods on `node`. If neither is -1, the pod was bound to the node, and the
    callback writes the GPU that it chooses, or -1. Nodes are counted from `first`, which must be 0 for a binding.
    """

    def generate(context: Any, builder: Any, signature: Any, args: Any) -> Any:
        # `args` holds the address, the six arrays from `nodes` to `out`, and the four integers. The C function takes a
        # pointer to each array, the row lengths of `nodes`, `gpus` and `pods`, and the integers except `first`.
        arrays = [context.make_array(signature.args[i])(context, builder, args[i]) for i in range(1, 7)]
        strides = [builder.extract_value(array.shape, 1) for array in arrays[:3]]
        *integers, first_node = args[7:]
        node_data = builder.gep(arrays[0].data, [first_node])
        gpu_data = builder.gep(arrays[1].data, [builder.mul(first_node, strides[1])])
        values = [node_data, gpu_data, *(array.data for array in arrays[2:]), *strides, *integers]
        kind = ir.FunctionType(ir.VoidType(), [value.type for value in values])
        builder.call(builder.inttoptr(args[0], kind.as_pointer()), values)
        return context.get_dummy_value()

    integer = types.int64
    return types.void(integer, nodes, gpus, pods, rows, parameters, out, integer, integer, integer, integer), generate
